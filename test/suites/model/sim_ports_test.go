package model

import (
	"context"
	"crypto/x509"
	"net/netip"
	"syscall"
)

// portState is what a kubelet's port does with a connection.
type portState int

const (
	// portHangs: the kernel accepts the connection, and the kubelet never answers.
	portHangs portState = iota
	// portAnswers: the kubelet runs.
	portAnswers
	// portRefuses: the kubelet has exited.
	portRefuses
	portSilent
)

// loseAPIServer is a kubelet whose connection to the API server has died, or whose certificate has expired.
func loseAPIServer(m *machine) { m.cut, m.portWhileCut = m.on, portAnswers }

func stopKubelet(m *machine) { m.cut, m.portWhileCut = m.on, portRefuses }

func hangKubelet(m *machine) { m.cut, m.portWhileCut = m.on, portHangs }

func (m *machine) isSilent() bool {
	isolated := m.cut && m.isolated
	return isolated || !m.isBooted()
}

// portAt is the network between ha-sidecar and the kubelets.
func (w *world) portAt(address netip.AddrPort) portState {
	state := portSilent
	w.do(func() {
		for _, m := range w.machines {
			switch {
			case w.rejectsProbes:
				state = portRefuses
			case m.address != address.Addr().String(), m.isSilent(), m.filtered:
			case m.cut:
				state = m.portWhileCut
			default:
				state = portAnswers
			}
		}
	})
	return state
}

func (w *world) dialKubelet(ctx context.Context, address netip.AddrPort) error {
	switch state := w.portAt(address); {
	case w.answersForOthers != nil:
		return nil
	case state == portRefuses:
		return syscall.ECONNREFUSED
	case state == portSilent:
		<-ctx.Done()
	}
	return ctx.Err()
}

func (w *world) greetKubelet(ctx context.Context, address netip.AddrPort) (*x509.Certificate, error) {
	switch state := w.portAt(address); {
	case state == portAnswers:
		return &x509.Certificate{}, nil
	case state != portHangs && w.answersForOthers != nil:
		return w.answersForOthers()
	}

	<-ctx.Done()
	return nil, ctx.Err()
}
