package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/report/history"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// historyQuery selects outages. An empty field matches all.
type historyQuery struct {
	namespace string
	// An outage matches if it has either name.
	pod, node string
	since     time.Time
}

// NewHistory returns the command history. Its errors are for Exit.
func NewHistory() *cobra.Command { return newHistoryCommand(clock.RealClock{}) }

func newHistoryCommand(clk clock.PassiveClock) *cobra.Command {
	o := &options{clock: clk, color: "never"}
	cmd := &cobra.Command{
		Use:   "history [NAME | pod/NAME | node/NAME]",
		Short: "List the last outages of stateful pods, and what became of each",
		Long: "history lists the times in which a stateful pod was down: what failed, from which node to which the pod\n" +
			"moved, and how long that took. It also lists the outages in which no pod could be moved. Each ha-sidecar\n" +
			"keeps its last " + strconv.Itoa(history.MaxOutages) + " in a ConfigMap, while its mode is enforce. The command needs no running leader.",
		Example: "  history -A --since=12h   last night, in all namespaces\n" +
			"  history -n shop db-0     one pod\n" +
			"  history node/worker-1    the pods that have left a node, or moved to it",
		ValidArgsFunction: o.completeSubject,
	}
	o.addConnectionFlags(cmd)

	fs := cmd.Flags()
	fs.Lookup("namespace").Usage = "list the outages of this namespace; empty: that of the context"
	fs.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "list the outages of all namespaces")
	fs.StringVarP(&o.output, "output", "o", "", "wide, json or yaml")
	fs.StringVar(&o.installedIn, "ha-sidecar-namespace", "", "namespace of ha-sidecar's Lease; empty: search all")
	since := fs.String("since", "", "only the outages that lasted until this long ago, or this time: 12h, 7d or 2026-03-09T22:00:00Z")

	cmd.RunE = func(cmd *cobra.Command, args []string) error { return o.runHistory(cmd, args, *since) }
	return cmd
}

func (o *options) runHistory(cmd *cobra.Command, args []string, since string) error {
	if err := o.checkFlags(); err != nil {
		return err
	}
	query, err := o.parseHistoryQuery(args)
	if err != nil {
		return err
	}
	if query.since, err = parseSince(since, o.clock.Now()); err != nil {
		return err
	}

	all, err := o.readHistory(cmd.Context(), query.namespace)
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w; ask for the chart's ClusterRole and Role whose names end in -status", err)
	}
	if err != nil {
		return &ExitError{exitNoAnswer, err}
	}

	if err := o.printHistory(cmd.OutOrStdout(), query.filter(all), query); err != nil {
		return &ExitError{exitNoAnswer, fmt.Errorf("printing the history: %w", err)}
	}
	return nil
}

// parseHistoryQuery takes a name without a kind for that of a pod or of a node.
func (o *options) parseHistoryQuery(args []string) (query historyQuery, _ error) {
	if !o.allNamespaces {
		query.namespace = o.namespace()
	}
	if len(args) == 0 {
		return query, nil
	}

	named := strings.ToLower(strings.TrimSpace(strings.Join(args, "/")))
	kind, name, hasKind := strings.Cut(named, "/")
	switch resource := resourceOf(kind); {
	case !hasKind:
		query.pod, query.node = named, named
	case resource == "pods":
		query.pod = name
	case resource == "nodes":
		query.node = name
	}
	if len(validation.IsDNS1123Subdomain(cmp.Or(query.pod, query.node))) > 0 {
		return query, usageErrorf("%q: name one pod or node, as NAME, pod/NAME or node/NAME; -n gives the namespace", strings.Join(args, " "))
	}

	// All pods of a node fail together, so only -n narrows them.
	if query.pod == "" && !o.allNamespaces {
		query.namespace = o.overrides.Context.Namespace
	}
	return query, nil
}

// parseSince reads a duration, a number of days, a time or a date. It returns zero for "".
func parseSince(value string, now time.Time) (time.Time, error) {
	trimmed := strings.TrimSpace(value)
	if trimmed == "" {
		return time.Time{}, nil
	}

	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if at, err := time.Parse(layout, strings.ToUpper(trimmed)); err == nil {
			return at, nil
		}
	}

	ago, err := time.ParseDuration(strings.ToLower(trimmed))
	if days, found := strings.CutSuffix(strings.ToLower(trimmed), "d"); found {
		var count uint64
		count, err = strconv.ParseUint(days, 10, 16)
		ago = time.Duration(count) * 24 * time.Hour
	}
	if err != nil || ago <= 0 {
		return time.Time{}, usageErrorf("--since=%s: give a duration such as 12h or 7d, a date such as 2026-03-09, or a time such as 2026-03-09T22:00:00Z", value)
	}
	return now.Add(-ago), nil
}

// readHistory returns the outages of all installations, the oldest first.
func (o *options) readHistory(ctx context.Context, namespace string) (outages []status.PastOutage, _ error) {
	c, err := newCluster(ctx, o.kubeconfig, o.clock)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.timeout, fmt.Errorf("no answer within %v (--request-timeout)", o.timeout))
	defer cancel()

	leases, _, err := c.findLeases(ctx, o.installedIn)
	if err != nil {
		return nil, err
	}
	for i := range leases {
		stored, err := c.readHistoryOf(ctx, &leases[i])
		if err != nil {
			return nil, err
		}
		outages = append(outages, stored...)
	}

	// A misspelled namespace would have no outages, like one that has had a quiet night. One that was deleted may have some.
	if namespace != "" && !slices.ContainsFunc(outages, func(past status.PastOutage) bool { return past.Namespace == namespace }) {
		if err := c.checkNamespace(ctx, namespace); err != nil {
			return nil, err
		}
	}

	return history.Join(outages), nil
}

// hasMovedPod reports whether the history shows a failover that has worked. A drill leaves no other trace.
func (o *options) hasMovedPod(ctx context.Context) bool {
	if o.address != "" {
		return false
	}

	outages, _ := o.readHistory(ctx, metav1.NamespaceAll) // a user who may not read it is only offered a drill
	return slices.ContainsFunc(outages, func(past status.PastOutage) bool { return past.Way != "" && !past.Ended.IsZero() })
}

func (c *cluster) readHistoryOf(ctx context.Context, lease *coordinationv1.Lease) ([]status.PastOutage, error) {
	name := history.ConfigMapName(lease.Name)
	cm, err := c.CoreV1().ConfigMaps(lease.Namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading ConfigMap %s/%s: %w", lease.Namespace, name, err)
	}
	return history.Decode(cm)
}

func (q historyQuery) filter(all []status.PastOutage) status.History {
	h := status.History{TypeMeta: metav1.TypeMeta{APIVersion: status.APIVersion, Kind: "History"}, Outages: []status.PastOutage{}}
	for _, past := range all {
		endedEarlier := !past.Ended.IsZero() && past.Ended.Before(q.since)
		switch {
		case endedEarlier || !q.names(past):
			continue
		case q.namespace != "" && past.Namespace != q.namespace:
			h.Elsewhere++
		default:
			h.Outages = append(h.Outages, past)
		}
	}
	return h
}

func (q historyQuery) names(past status.PastOutage) bool {
	hasPod := q.pod != "" && slices.Contains([]string{past.Pod, past.Successor}, q.pod)
	hasNode := q.node != "" && slices.Contains([]string{past.From, past.To}, q.node)
	return hasPod || hasNode || q.pod+q.node == ""
}

func (o *options) printHistory(w io.Writer, h status.History, query historyQuery) error {
	if o.encodes() {
		return Encode(w, h, o.output)
	}

	sc := o.screenFor(w, subject{namespace: query.namespace})
	_, err := io.WriteString(w, sc.draw(func(sc screen, _ status.Status) { sc.showHistory(h) }, status.Status{}))
	return err
}
