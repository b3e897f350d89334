package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// This file has the judge of the pager, for TestOnCall and TestNeverWorseThanKubernetesAlone. It goes by what the pods
// and the machines do, and by the alerts that a user gets. It reads no status, and no gauge of ha-sidecar.

// The pager's two rules, stated again so that a change of one fails a test.
const (
	// obstaclePagesAfter is for a pod that ha-sidecar is not going to move as things stand.
	obstaclePagesAfter = 90 * time.Second
	// outagePagesAfter is for any pod that is down.
	outagePagesAfter = 5 * time.Minute
	// maintenancePagesAfter replaces both if the pod's node was announced to go down.
	maintenancePagesAfter = 10 * time.Minute
)

const (
	// pageEndsWithin allows for the next report of a kubelet, with which a recovery shows.
	pageEndsWithin = renewInterval
	// prometheusLateBy is the margin that the manual states for a page that only Prometheus times.
	prometheusLateBy = 90 * time.Second
	// closeScrapeEvery is the interval at the start of an outage, where a short false page would hide.
	closeScrapeEvery = 3 * time.Second
)

// podOutage is a time in which a workload does not work. It ends once its recovery has had the time to show.
type podOutage struct {
	namespace, workload string
	// began is when the pod went down. heartbeat is the same, or the last heartbeat of the pod's node if that has died.
	began, heartbeat time.Time
	// lastDown is the latest second in which the pod was down.
	lastDown time.Time
	// downSince is when the pod last worked or seemed to. A page is due only for a failure without a break.
	downSince time.Time
	// metMaintenance is true if announced maintenance has kept the pod down, and onlyMaintenance if nothing else has.
	metMaintenance, onlyMaintenance bool
	// obstacles has since when each of the pod's present obstacles has lasted.
	obstacles map[obstacle]time.Time
	// resumes is true if it follows a long outage after so short a break that Prometheus takes them for one.
	resumes bool
	// paged is true once an alert for its namespace has fired at a time when this outage allowed one.
	paged bool
	// counted is true if a page was due at the last scrape, and the alerts counted all such pods of its namespace.
	counted bool
	// dueBy has the rules that have required a page.
	dueBy map[string]bool
}

// pagerJudge follows a world from second to second. Only the scenario's goroutine uses it.
type pagerJudge struct {
	w           *world
	maintenance announcements
	// outages has the current outage of each workload, and ended the earlier ones.
	outages map[string]*podOutage
	ended   []*podOutage
	// hit has the workloads that a failure has hit while they had a passing fault of their own.
	hit sets.Set[string]
	// doublyDown has the namespace of each of those whose fault lasts. They do not work, and the manual rules a page out
	// only if nothing has failed, so they may page at any time.
	doublyDown map[string]string
	// ranOn has the machines on which each workload has last worked.
	ranOn map[string][]*machine
	// start is when the judge began to watch. Its messages count the seconds from there.
	start, scrapedAt time.Time
	// hasPaged is true once any critical alert has fired.
	hasPaged bool
	// leadersChange is true if no leader lasts. The rule that Prometheus times must then page by itself. Since a new leader
	// has to believe the clocks of the nodes, any pod that is down may page.
	leadersChange bool
	// neverReadyAgain is a workload whose next pod starts, and is not Ready. Unlike an ownFault, that is an outage.
	neverReadyAgain string
	// fault describes the first mistake of the pager, or is "".
	fault string
}

func newPagerJudge(w *world) *pagerJudge {
	return &pagerJudge{
		w: w, maintenance: announcements{}, outages: map[string]*podOutage{}, hit: sets.New[string](),
		ranOn: map[string][]*machine{}, start: time.Now(),
	}
}

// observe must run once a second, without the world's lock. It reports whether it has scraped the metrics.
func (j *pagerJudge) observe() (scraped bool) {
	j.w.do(j.notePods)
	if !j.isScrapeDue() {
		return false
	}

	j.scrapedAt = time.Now()
	j.w.pager.timesAlone = j.leadersChange
	j.w.pages()
	j.judge(j.w.pager.podsByNamespace)
	return true
}

func (j *pagerJudge) isScrapeDue() bool {
	interval := scrapeEvery
	for _, o := range j.outages {
		if time.Since(o.began) < obstaclePagesAfter {
			interval = closeScrapeEvery
		}
	}
	return time.Since(j.scrapedAt) >= interval
}

// notePods begins, extends and ends the outages. The only exemption is a workload that is itself at fault: it should
// not run if it lacks its Secret, and it runs well if only its program fails.
func (j *pagerJudge) notePods() {
	j.maintenance.update(j.w)
	j.noteDoublyDown()

	for _, template := range j.w.allWorkloads() {
		name := template.Name
		pod := j.w.podOf(name)
		isUnready := pod != nil && !saysReady(pod)
		if j.w.shouldRun(name) && (!j.w.runsWell(name) || isUnready && name == j.neverReadyAgain) {
			j.noteDown(template)
			continue
		}

		j.ranOn[name] = j.w.writersOf(name)
		o := j.outages[name]
		if o == nil {
			continue
		}

		o.downSince = time.Time{}

		// The failure of a Job is no recovery. No page is due for it, but one may last while its pod or volume is left.
		if slices.Contains(j.w.failedJobs, name) && (len(j.w.deadMachinesOf(name)) > 0 || j.w.hasTerminatingPod(name)) {
			o.lastDown = time.Now()
		}

		// A pod that runs again gets no traffic until it is Ready, which may need its peers or its kubelet.
		// A new leader may not know that it was not Ready before either.
		if isUnready && (j.w.ownFaults[name] == 0 || j.leadersChange) {
			o.lastDown = time.Now()
		}

		// A pod that was deleted gets no traffic either, even if its volume works again before it has stopped.
		if pod != nil && pod.DeletionTimestamp != nil {
			o.lastDown = time.Now()
		}

		// Without a node monitor, only its kubelet can report that a volume works again.
		if !j.w.nodeMonitor && slices.ContainsFunc(j.ranOn[name], func(m *machine) bool { return m.mute }) {
			o.lastDown = time.Now()
		}

		if time.Since(o.lastDown) > pageEndsWithin+time.Second {
			j.ended = append(j.ended, o)
			delete(j.outages, name)
		}
	}
}

func (j *pagerJudge) noteDoublyDown() {
	j.doublyDown = map[string]string{}
	for name := range j.w.passingFaults {
		if !j.w.runsWell(name) {
			j.hit.Insert(name)
		}
		if j.hit.Has(name) {
			j.doublyDown[name] = j.w.templateOf(name).Namespace
		}
	}
}

func (w *world) hasTerminatingPod(workload string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(w.pods)), func(pod *v1.Pod) bool {
		return workloadOf(pod) == workload && pod.DeletionTimestamp != nil && !kube.Finished(pod)
	})
}

func (j *pagerJudge) noteDown(template *v1.Pod) {
	now, name := time.Now(), template.Name
	o := j.outages[name]
	if o == nil {
		o = &podOutage{namespace: template.Namespace, workload: name, began: now, heartbeat: now, onlyMaintenance: true, dueBy: map[string]bool{}}
		o.resumes = slices.ContainsFunc(j.ended, func(earlier *podOutage) bool {
			return earlier.workload == name && now.Sub(earlier.heartbeat) >= outagePagesAfter && now.Sub(earlier.lastDown) < time.Minute
		})
		j.outages[name] = o
	}

	o.lastDown = now
	if o.downSince.IsZero() || j.w.hidesFailure(name) || j.hasGoneWithItsOwner(template) || j.leadersChange && j.w.hidesHang(name) {
		o.downSince = now
	}

	// A graceful shutdown can stop a pod, and have it replaced, within one second.
	dead := j.w.deadMachinesOf(name)
	for _, m := range j.ranOn[name] {
		if m.shutdown != nil && o.began.Equal(now) {
			dead = append(dead, m)
		}
	}

	for _, m := range dead {
		if now.Sub(o.began) <= renewInterval && m.renewed.Before(o.heartbeat) {
			o.heartbeat = m.renewed
		}
	}

	announced := slices.ContainsFunc(dead, j.maintenance.covers) && !j.w.canGetSecondWriter(template)
	o.metMaintenance = o.metMaintenance || announced
	isUnannounced := func(m *machine) bool { return !j.maintenance.covers(m) }
	o.onlyMaintenance = o.onlyMaintenance && announced && !slices.ContainsFunc(dead, isUnannounced)

	since := map[obstacle]time.Time{}
	for _, found := range j.w.obstaclesOf(template) {
		since[found] = now
		if earlier, lasts := o.obstacles[found]; lasts {
			since[found] = earlier
		}
	}
	o.obstacles = since

	// The page must come before Kubernetes' second pod, so no allowance applies.
	hasTwoWriters := j.w.canGetSecondWriter(template) && len(j.w.writersOf(name)) > 1
	if hasTwoWriters && !o.paged {
		j.failf("two pods write the volume of %s, and nothing has paged", name)
	}
}

// hasGoneWithItsOwner reports whether a pod belongs to a pod that is down, and no longer exists. The owner pages for both.
func (j *pagerJudge) hasGoneWithItsOwner(template *v1.Pod) bool {
	owner := template.OwnerReferences[0]
	return owner.Kind == "Pod" && j.isDown(owner.Name) && j.w.podOf(template.Name) == nil
}

// dueRule returns the rule by which an outage must page now, or "".
func (j *pagerJudge) dueRule(o *podOutage) string {
	if o.downSince.IsZero() {
		return ""
	}

	age := time.Since(o.downSince) - visibleWithin
	if j.leadersChange {
		age = time.Since(o.downSince) - prometheusLateBy
	}

	switch {
	case o.metMaintenance && age >= maintenancePagesAfter:
		return "maintenance"
	case o.metMaintenance, age < obstaclePagesAfter:
		return ""
	case age >= outagePagesAfter:
		return "anyReason"
	case j.leadersChange:
		return ""
	}

	var shown []string
	for found, since := range o.obstacles {
		if time.Since(since) >= found.showsAfter+visibleWithin {
			shown = append(shown, found.name)
		}
	}
	if len(shown) == 0 {
		return ""
	}
	return slices.Min(shown)
}

// mayPage reports whether an outage is old enough for a page.
func (o *podOutage) mayPage() bool {
	earliest := obstaclePagesAfter
	if o.onlyMaintenance {
		earliest = maintenancePagesAfter
	}

	// The world shows a fault one step after it has begun, and the API server rounds times down to a second.
	return o.resumes || time.Since(o.heartbeat) >= earliest-2*time.Second
}

// judge compares the alerts of one scrape with the outages. An alert without a namespace stands for all pods.
func (j *pagerJudge) judge(podsByNamespace map[string]int) {
	if len(podsByNamespace) > 0 {
		j.hasPaged = true
	}

	j.rejectFalsePages(podsByNamespace)

	switch withoutLeaderFor := time.Since(j.w.pager.reportedAt); {
	case !j.leadersChange:
		j.requireDuePages(podsByNamespace)
	case withoutLeaderFor == 0, withoutLeaderFor > time.Minute: // In between, an alert keeps firing, and none can begin.
		j.requireDuePages(j.w.pager.timedByNamespace)
	}
}

func (j *pagerJudge) rejectFalsePages(podsByNamespace map[string]int) {
	mayPage := maps.Clone(j.doublyDown)
	for name, o := range j.outages {
		if o.mayPage() || j.leadersChange {
			mayPage[name] = o.namespace
			o.paged = o.paged || podsByNamespace[""] > 0 || podsByNamespace[o.namespace] > 0
		}
	}

	allowed := map[string]int{}
	for _, ns := range mayPage {
		allowed[ns]++
	}

	for _, ns := range slices.Sorted(maps.Keys(podsByNamespace)) {
		switch {
		case len(allowed) == 0:
			j.failf("a false page: an alert fires, and no pod has been down for long enough")
		case j.leadersChange && allowed[ns] > 0:
			// A new leader cannot tell which of a claim's pods on a node has the mount that fails, and counts them all.
		case ns != "" && podsByNamespace[ns] > allowed[ns]:
			j.failf("a false page: %d pods of namespace %s page, and %d have been down for long enough", podsByNamespace[ns], ns, allowed[ns])
		}
	}
}

// requireDuePages wants each pod to page from its due time on. Its page may end one scrape before it works again: a
// kubelet that returns reports its node first, and only then stops and starts pods.
func (j *pagerJudge) requireDuePages(podsByNamespace map[string]int) {
	due := map[string]int{}
	for _, o := range j.outages {
		if j.dueRule(o) != "" {
			due[o.namespace]++
		}
	}

	var missing []string
	for _, name := range slices.Sorted(maps.Keys(j.outages)) {
		o := j.outages[name]
		rule := j.dueRule(o)
		if rule == "" {
			continue
		}

		wasCounted := o.counted
		o.counted = podsByNamespace[""] > 0 || podsByNamespace[o.namespace] >= due[o.namespace]
		o.dueBy[rule] = true
		if !o.counted && !wasCounted {
			missing = append(missing, fmt.Sprintf("%s (%s)", name, rule))
		}
	}

	if len(missing) > 0 {
		j.failf("a page is missing: it is due for %v, and the alerts count %v pods of %v", missing, podsByNamespace, due)
	}
}

func (j *pagerJudge) failf(format string, args ...any) {
	if j.fault != "" {
		return
	}

	var outages []string
	for _, name := range slices.Sorted(maps.Keys(j.outages)) {
		o := j.outages[name]
		outages = append(outages, fmt.Sprintf("%s from %d to %d", name, seconds(o.began.Sub(j.start)), seconds(o.lastDown.Sub(j.start))))
	}

	j.fault = fmt.Sprintf("at second %d, %s; the pods are down: %v", seconds(time.Since(j.start)), fmt.Sprintf(format, args...), outages)
	j.w.logf("THE PAGER IS WRONG %s", j.fault)
}

// isDown reports whether a workload was down in the last second.
func (j *pagerJudge) isDown(workload string) bool {
	o := j.outages[workload]
	return o != nil && !o.downSince.IsZero()
}

// down returns all such workloads.
func (j *pagerJudge) down() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(j.outages)), func(name string) bool { return !j.isDown(name) })
}

// addOutagesTo counts the outages so far. It is meant for the end of a time in which no user has answered a page, so an
// outage that still lasts needs a person.
func (j *pagerJudge) addOutagesTo(totals map[string]int, prefix string) {
	for _, o := range slices.Concat(j.ended, slices.Collect(maps.Values(j.outages))) {
		lasts := !o.downSince.IsZero()
		switch {
		case o.paged && lasts:
			totals[prefix+"pagesForOutagesThatNeededAPerson"]++
		case o.paged:
			totals[prefix+"pagesForOutagesThatEndedByThemselves"]++
		case !lasts:
			totals[prefix+"outagesThatEndedWithoutAPage"]++
		}

		for rule := range o.dueBy {
			totals[prefix+"pagesDue/"+rule]++
		}
	}
}
