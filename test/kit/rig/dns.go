package rig

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// BMCName is the name of all IPMI controllers in the DNS of Config.Untidy.
	BMCName = "bmc.untidy.test"

	dnsApp        = "dns"
	clusterDomain = "cluster.local"
)

// UntidyDNSValues make the chart's pods use the DNS of Config.Untidy.
func UntidyDNSValues() []string {
	return []string{"dnsPolicy=None", "dnsConfig.nameservers={" + dnsAddress().Addr().String() + "}"}
}

func dnsAddress() netip.AddrPort { return netip.AddrPortFrom(ipmiAddress(0).Addr(), 53) }

// startDNS answers in the place of the cluster's DNS pods, on the nodes' bridge. It forwards nothing.
func (r *Rig) startDNS(context.Context) error {
	if err := inside(r.network(), func() (err error) {
		r.dns, err = net.ListenPacket("udp", dnsAddress().String())
		return err
	}); err != nil {
		return fmt.Errorf("listening for DNS queries: %w", err)
	}
	go r.serveDNS(r.dns)
	return nil
}

func (r *Rig) serveDNS(conn net.PacketConn) {
	packet := make([]byte, 1500)
	for {
		n, client, err := conn.ReadFrom(packet)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(packet[:n]) != nil || len(m.Questions) != 1 || r.cfg.Untidy && r.readyReplicas(dnsApp) == 0 {
			continue
		}
		m.Response, m.Authoritative = true, true
		q := m.Questions[0]
		if address, found := r.resolve(q.Name.String()); !found {
			m.RCode = dnsmessage.RCodeNameError
		} else if q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: address.As4()},
			}}
		}
		if answer, err := m.Pack(); err == nil {
			_, _ = conn.WriteTo(answer, client) // the client asks again
		}
	}
}

// resolve does not find a Service without a ready endpoint. A client then fails at once, as it does with kube-proxy.
func (r *Rig) resolve(name string) (address netip.Addr, found bool) {
	if name == BMCName+"." {
		return ipmiAddress(0).Addr(), true
	}
	name, isService := strings.CutSuffix(name, ".svc."+clusterDomain+".")
	if !isService {
		return address, false
	}
	service, namespace, _ := strings.Cut(name, ".")
	endpoint, found := r.ReadyEndpoint(namespace, service)
	return endpoint.Address, found
}
