package docs

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/replacer"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	// timerLink matches the text of a link to the table of timers, and the title that names its row.
	timerLink    = regexp.MustCompile(`\[([^\]]+)\]\([a-z./]*timers\.md(?: "([^"]*)")?\)`)
	timerRow     = regexp.MustCompile(`(?m)^\| ([a-z][^|]*) \| ([^|]+) \|`)
	durationText = regexp.MustCompile(`(?:([\d.]+) to )?(\d[\d.]*) (s|seconds?|min|minutes?|h|hours?)\b`)
	// timeUnits makes a duration in Go a constant expression. It assumes the kubelet's default Lease of 40 s.
	timeUnits = strings.NewReplacer("time.Duration(*seconds)", "40",
		"time.Millisecond", "1e6", "time.Second", "1e9", "time.Minute", "60e9", "time.Hour", "3600e9")
)

// durationsIn returns the durations that a text states, in their order.
func durationsIn(text string) (all []time.Duration) {
	for _, m := range durationText.FindAllStringSubmatch(text, -1) {
		for _, number := range m[1:3] {
			if d, err := time.ParseDuration(number + m[3][:1]); err == nil {
				all = append(all, d)
			}
		}
	}
	return all
}

// timerRows returns the defaults in the table of timers, by the name of their row.
func timerRows(root string, all map[string]string) map[string][]time.Duration {
	rows := map[string][]time.Duration{}
	for _, m := range timerRow.FindAllStringSubmatch(all[docsDir(root)+"reference/timers.md"], -1) {
		rows[m[1]] = durationsIn(m[2])
	}
	return rows
}

func TestNumbersMatchTheTableOfTimers(t *testing.T) {
	root, forUsers := manual(t)
	rows := timerRows(root, forUsers)
	seen := 0
	for path, text := range pages(t, root) {
		for _, m := range timerLink.FindAllStringSubmatch(text, -1) {
			stated, name := durationsIn(m[1]), m[2]
			if name == "" {
				if len(stated) > 0 || rows[m[1]] != nil && forUsers[path] != "" {
					t.Errorf("%s: %s needs the number as its text, and the row's name as its title", path, m[0])
				}
				continue
			}
			seen++
			if len(stated) == 0 || slices.ContainsFunc(stated, func(d time.Duration) bool { return !slices.Contains(rows[name], d) }) {
				t.Errorf("%s says %q, but the row %q has %v", path, m[1], name, rows[name])
			}
		}
	}
	if seen < 20 {
		t.Errorf("only %d numbers link to a timer", seen)
	}
}

func TestTableOfTimersMatchesTheCode(t *testing.T) {
	root, all := manual(t)
	rows := timerRows(root, all)
	// Kubernetes sets the first timer, and the second has no default.
	delete(rows, "node grace period")
	delete(rows, "power delay")
	want := timersInCode(t, root, all[docsDir(root)+"reference/flags.md"])
	for name, got := range rows {
		if !slices.Equal(got, want[name]) {
			t.Errorf("the row %q has %v, but timersInCode has %v", name, got, want[name])
		}
	}
}

// valueInFile returns the first constant value that a Go file gives to a name.
// It reads the source, because most timers are not exported.
func valueInFile(t *testing.T, path, name string) time.Duration {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	rig.Must(t, err)
	for node := range ast.Preorder(file) {
		expr := valueGivenTo(name, node)
		if expr == nil {
			continue
		}
		result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, timeUnits.Replace(types.ExprString(expr)))
		if err == nil && result.Value != nil {
			value, _ := constant.Int64Val(constant.ToInt(result.Value))
			return time.Duration(value)
		}
	}
	t.Errorf("%s gives %s no constant value: update timersInCode", path, name)
	return 0
}

// valueGivenTo returns the expression that a declaration, a field or an assignment gives to name, or nil.
func valueGivenTo(name string, node ast.Node) ast.Expr {
	switch n := node.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			if n.Names[i].Name == name {
				return value
			}
		}
	case *ast.KeyValueExpr:
		if types.ExprString(n.Key) == name {
			return n.Value
		}
	case *ast.AssignStmt:
		if types.ExprString(n.Lhs[0]) == name {
			return n.Rhs[0]
		}
	}
	return nil
}

// timersInCode returns the durations that each row must state. The page of flags is generated from --help.
func timersInCode(t *testing.T, root, flagsPage string) map[string][]time.Duration {
	t.Helper()
	in := func(file, name string) time.Duration { return valueInFile(t, filepath.Join(root, file+".go"), name) }
	flag := func(name string) time.Duration {
		m := regexp.MustCompile(` --` + name + ` duration .*\(default (\w+)\)`).FindStringSubmatch(flagsPage)
		if m == nil {
			t.Fatalf("--%s has no default", name)
		}
		d, err := time.ParseDuration(m[1])
		rig.Must(t, err)
		return d
	}
	const node, power, outage = "internal/node/nodestate/", "internal/controller/powerfence/", "internal/report/outage/"
	const planner, devices = "internal/plan/", "internal/fence/power/"
	late, overdue := in(node+"leases", "seen.lateAfter"), in(node+"leases", "seen.grace")
	count := func(file, name string) int { return int(in(file, name)) }
	confirm, perPod := flag("health-confirm-after"), time.Duration(count("pkg/hacontroller/podname", "failingRequests"))*in("pkg/hacontroller/podname", "requestInterval")
	aws, _ := agentspec.Lookup(agentspec.AWS)
	recovery := 3*in(devices+"file", "defaultTimeout") + in("internal/cli/powertest/test", "controlPlaneRecovers") + in(node+"live", "kubeletDefault") + 3*in("internal/fence/powerproof/results", "RequestTimeout")
	return map[string][]time.Duration{
		"late Lease":           {late},
		"overdue Lease":        {overdue},
		"wait for other nodes": {overdue, overdue + late},
		"port silence":         {in(node+"evidence", "silentFor")},
		"reconnect timeout":    {flag("reconnect-timeout")},
		"port recheck":         {in(node+"ports", "filteredInterval")},
		"refusal time":         {in(node+"ports", "renewalShowsWithin")},
		"renewal wait":         {in(node+"live", "RenewedWithin")},
		"maintenance timeout":  {flag("maintenance-timeout")},
		"check interval":       {flag("interval")},
		"probe timeout":        {in("internal/controller/nodemonitor/config", "DefaultTimeout")},
		"confirmation time":    {flag("interval") + in("internal/controller/health/nodereports", "reportDelay")},
		"repair time":          {in("internal/base/catalog/drivers", "RepairsWithin")},
		"backend blame":        {in("internal/controller/health/backends", "podFailsWithin")},
		"report lifetime":      {in("internal/controller/health/nodereports", "reportGrace"), in("internal/controller/health/nodereports", "stallGrace")},
		"stall timeout":        {in(planner+"stall", "defaultStallTimeout")},
		"first mount":          {in(planner+"mounttimeout", "defaultMountTimeout")},
		"failing mount":        {confirm * time.Duration(count("internal/controller/health/mountevents", "mountFailureFactor")), confirm * time.Duration(count("internal/controller/health/mountevents", "slowMountFactor"))},
		"release timeout":      {health.UnmountTimeout, health.NotReadyUnmountTimeout},
		"hold-off":             {flag("hold-off")},
		"eviction by Ceph":     {in(planner+"lostwrites", "cephEvictsWithin")},
		"stuck lower ordinal":  {in(planner+"ways", "pendingIsStuckAfter")},
		"mark delay":           {in("internal/controller/recreator/controller", "markAfter")},
		"mark time":            {in("internal/controller/recreator/mark", "markFor")},
		"mark retry":           {in("internal/controller/recreator/controller", "retryMin"), in("internal/controller/recreator/controller", "retryMax")},
		"eviction deadline":    {flag("evict-deadline")},
		"eviction grace":       {flag("evict-grace-max")},
		"unmount grace":        {in(planner+"leftover", "IdleGrace"), in(planner+"leftover", "detachGrace"), in(planner+"leftover", "flushGrace")},
		"destination wait":     {in(planner+"destination", "overdueWait")},
		"eviction wait":        {in("pkg/hacontroller/podname", "deletionTimeout"), perPod},
		"step-down time":       {move.StepDownTime},
		"replacement delay":    {replacer.NoProgressTimeout},
		"suspect time":         {flag("suspect-for"), in("internal/controller/health/config", "DefaultSuspectMax")},
		"toleration check":     {in("internal/controller/toleration/controller", "interval"), in("internal/controller/toleration/controller", "retryAfter")},
		"shortest toleration":  {in("internal/controller/toleration/decide", "shortestToleration")},
		"cooldown":             {flag("storm-cooldown"), in("internal/moving/budget/breaker", "maxPause")},
		"early trial":          {in("internal/moving/budget/breaker", "EarlyTrialAfter")},
		"trial timeout":        {in("internal/moving/budget/trials", "TrialTimeout")},
		"return wait":          {in(node+"standby", "ReturnWithin")},
		"failures together":    {in("internal/moving/budget/waves", "Together"), in("internal/moving/budget/waves", "togetherWithDead")},
		"stall window":         {in(planner+"policy", "StormWindow")},
		"workload backoff":     {flag("workload-backoff-initial"), flag("workload-backoff-max")},
		"fence timeout":        {in("cmd/ha-sidecar/app/detachfence", "f.Patience"), in("cmd/ha-sidecar/app/networkfence", "f.Patience")},
		"last fence call":      {in("pkg/hacontroller/fence", "offFenceWait")},
		"fence retry":          {in("pkg/hacontroller/fence", "fenceRetryBase"), in("pkg/hacontroller/fence", "fenceRetryMax")},
		"policy wait":          {in("internal/fence/detachfence/closenode", "policyWait")},
		"result refresh":       {in("internal/fence/classfence/proofs", "readInterval"), in("internal/fence/powerproof/results", "ReadInterval")},
		"agent timeout":        {in(devices+"file", "defaultTimeout"), aws.Timeout},
		"boot time":            {in(node+"shutdown", "BootTime")},
		"detach wait":          {in(power+"empty", "detachTimeout")},
		"pod removal wait":     {in(power+"empty", "evictionTimeout"), in(power+"empty", "evictionTimeoutPerPod")},
		"power reading":        {in(power+"cordon", "readInterval"), in(power+"on", "startCheckInterval")},
		"device check":         {in(power+"check", "statusInterval"), in(power+"check", "recheckMin"), in(power+"check", "recheckMax")},
		"first login":          {in(devices+"logins", "firstLoginWait")},
		"login pause":          {in(devices+"logins", "slipPause"), in(devices+"logins", "refusedPause")},
		"login timeout":        {in("agents/internal/proxmox/login", "slotTimeout")},
		"quota grace":          {in(power+"quotas", "stuckAfter")},
		"test recovery":        {recovery.Round(time.Minute)},
		"count interval":       {in("internal/report/survey/survey", "minInterval")},
		"recount":              {in("internal/report/survey/changes", "minUpdateInterval")},
		"event repeat":         {in("internal/base/events/dedup", "RepeatAfter")},
		"start limit":          {in(outage+"stuck", "startsWithin")},
		"stop limit":           {in("internal/moving/move/deletion", "StopsWithin")},
		"error limit":          {in(outage+"describe", "failsAfter")},
		"page if blocked":      {in(outage+"pager", "pageIfItStaysAfter")},
		"page":                 {in(outage+"pager", "pageAfter")},
		"page in maintenance":  {in(outage+"pager", "pageInMaintenanceAfter")},
		"sound node":           {in(outage+"recovery", "soundAfter")},
		"leader lease":         {flag("leader-election-lease-duration")},
		"renew deadline":       {flag("leader-election-renew-deadline")},
		"standby warm-up":      {in(node+"standby", "standbyWarmUp"), in(node+"standby", "ReturnWithin")},
		"connection check":     {in("internal/base/kube/pings", "pingAfter")},
		"sidecar timeout":      {in("internal/election/coverage/leases", "GoneAfter")},
		"call timeout":         {flag("timeout"), in("cmd/ha-sidecar/app/snapshotter", "defaultSnapshotTimeout")},
		"driver wait":          {flag("leader-election-lease-duration"), 2 * in("pkg/csiclient/config", "DefaultProbeInterval")},
		"drain timeout":        {flag("drain-timeout")},
		"call retry":           {flag("retry-interval-start"), flag("retry-interval-max")},
		"health sweep":         {flag("health-interval")},
		"list pause":           {in("pkg/csiclient/list", "endlessPause")},
		"feature check":        {in("internal/csi/feature/supervisor", "checkWhileOff")},
		"move grace":           {in("pkg/attach/order", "moveGrace")},
	}
}
