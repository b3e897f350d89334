package statuscmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// readDownEvery is how often --watch reads the objects itself. That takes nine lists of a whole cluster, from an API
// server that may be in trouble.
const readDownEvery = 30 * time.Second

// downReading is the result of one such read.
type downReading struct {
	at      time.Time
	outages []status.Outage
	err     error
}

// notInstalledError says that there is no leader to ask.
type notInstalledError string

func (e notInstalledError) Error() string { return string(e) }

// isSilent reports whether an installation has not said which of its pods are down.
func isSilent(in status.Instance) bool { return !in.Acting && !in.LeftToCluster }

// addDown adds the pods that the API objects show to be down, and that no leader has reported. It has a timeout of its
// own, since a leader may have used up the first.
func (o *options) addDown(ctx context.Context, s *status.Status, about subject) error {
	if last := &o.lastDown; last.at.IsZero() || o.clock.Since(last.at) >= readDownEvery {
		ctx, cancel := context.WithTimeout(ctx, o.timeout)
		defer cancel()
		last.outages, last.err = o.readDown(ctx, about)
		last.at = o.clock.Now()
	}
	if err := o.lastDown.err; err != nil {
		return fmt.Errorf("finding the pods that are down without a leader: %w", err)
	}

	s.Down = joinOutages([]status.Report{{Instance: status.Instance{Outages: s.Down}}, {Instance: status.Instance{Outages: o.lastDown.outages}}})
	return nil
}

func (o *options) readDown(ctx context.Context, about subject) ([]status.Outage, error) {
	c, err := newCluster(ctx, o.kubeconfig, o.clock)
	if err != nil {
		return nil, err
	}
	reports, err := c.collectAbout(ctx, about, func() ([]status.Report, error) {
		found, err := outage.Read(ctx, c.Interface, about.namespace, o.clock)
		return []status.Report{{Instance: status.Instance{Outages: found}}}, err
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(reports[0].Instance.Outages, func(down status.Outage) bool { return !about.includes(down) }), nil
}

func (s subject) includes(o status.Outage) bool {
	switch {
	case s.pod != "":
		return o.Name == s.pod
	case s.node != "":
		return o.Node == s.node
	}
	return true
}
