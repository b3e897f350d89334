//go:build integration && real

package ceph

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// digest is equal for two databases that have the same commits.
const digest = "select count(*) || ' ' || md5(string_agg(number || pod || load, ',' order by number)) from commits"

// queryExport checks the filesystem in the file $0, recovers the database in it, and runs the query $1.
const queryExport = `e2fsck -p -E journal_only "$0"
e2fsck -fn "$0" >&2
mkdir /export
mount -o loop "$0" /export
rm /export/db/postmaster.pid
echo app:x:999:999::/tmp:/bin/sh >>/etc/passwd
echo "$1" | setpriv --reuid=999 --regid=999 --clear-groups /usr/lib/postgresql/*/bin/postgres --single -D /export/db -c jit=off postgres`

// outage lasts from a node's fault or drain until the node may take pods again.
type outage struct {
	node         string
	began, ended time.Time
}

func (w *world) beginOutage(node string) *outage {
	o := &outage{node: node, began: time.Now()}
	w.outages = append(w.outages, o)
	return o
}

// permits reports whether Ceph may block the range for that period.
func (o *outage) permits(blocked netip.Prefix, from, to time.Time) bool {
	n, _ := strconv.Atoi(strings.TrimPrefix(o.node, "node-"))
	uplink := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 77, 0, byte(10 + n)}), 32)
	pods := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 78, byte(n), 0}), 24)
	amongPods := pods.Contains(blocked.Addr()) && blocked.Bits() >= pods.Bits()
	ofNode := amongPods || blocked == uplink
	return ofNode && from.After(o.began) && to.Before(o.ended)
}

// verifyBlocklists checks that Ceph has only ever blocked a node during its outage. All outages must have ended.
func (w *world) verifyBlocklists(ctx context.Context) {
	lists, err := w.ceph.Blocklists(ctx)
	rig.Must(w.t, err)
	entries, until := 0, time.Now()
	for _, list := range slices.Backward(lists) {
		for _, blocked := range list.Ranges {
			entries++
			if !slices.ContainsFunc(w.outages, func(o *outage) bool { return o.permits(blocked, list.Since, until) }) {
				w.t.Errorf("Ceph blocked %s from %.1f s to %.1f s, while its node was in service", blocked, list.Since.Sub(w.began).Seconds(), until.Sub(w.began).Seconds())
			}
		}
		until = list.Since
	}
	if entries == 0 {
		w.t.Errorf("none of %d OSD maps has a blocked range", len(lists))
	}
}

// verify ends the load, and judges by what Ceph has stored.
func (w *world) verify(ctx context.Context) {
	rig.Must(w.t, w.ceph.AwaitHealthy(ctx))
	w.verifyBlocklists(ctx)
	lines, err := w.files.verify(ctx, w.ceph)
	rig.Must(w.t, err)
	commits, err := w.db.Verify(ctx)
	rig.Must(w.t, err)

	// The pod has all commits, but its cache could hide damage to the image.
	want := w.sql(ctx, digest)
	image, err := w.ceph.Export(ctx, w.db.Volume)
	rig.Must(w.t, err)
	got, err := w.Machines[0].Run(ctx, "unshare", "--mount", "sh", "-ec", queryExport, image, digest)
	rig.Must(w.t, err)
	if !strings.Contains(got, strconv.Quote(want)) {
		w.t.Fatalf("the pod's commits have the count and digest %s, but those of the exported image have:\n%s", want, got)
	}
	w.logf("%d acknowledged commits on RBD and %d lines on CephFS: 0 lost, 0 by a second writer; e2fsck and pg_amcheck pass", commits, lines)
}

func (w *world) sql(ctx context.Context, statement string) string {
	pod := w.db.Pod()
	out, err := w.Machine(pod.Spec.NodeName).Run(ctx, "sh", "-c", `exec /usr/lib/postgresql/*/bin/psql -At -U app -h $0 -c "$1" postgres`, pod.Status.PodIP, statement)
	rig.Must(w.t, err)
	return strings.TrimSpace(out)
}
