// Package model runs ha-sidecar against a model of a cluster, in virtual time. Each process is the real program from
// its flags on; internal/base/standin replaces only its sockets, its agents and the election of ha-sidecar cluster.
//
// A test calls play with a setup and a scenario. The scenario changes the world inside world.do, and lets time pass
// with world.run or world.await. The world takes one step a second. A test that fails prints all that happened.
//
// The name of a file shows its part. Those without one of the three prefixes below have scenarios.
//
// The files sim_NAME_test.go simulate the cluster:
//
//	world         the setup, the clock and the lock
//	objects       the Nodes and pods
//	workloads     StatefulSets and Deployments with their claims
//	owners        workloads that are scaled, edited or deleted, and pods that own pods
//	programs      pods with faults of their own
//	fragile       Jobs, steps of pipelines, ephemeral volumes, and StatefulSets whose pods need their peers
//	readiness     OrderedReady, and the mark that makes a pod look Ready; checked in every test
//	servers       pods with a lasting claim and an ephemeral volume
//	machines      machines and their kubelets
//	mounting      mounts that take time or fail, and the kubelet's events
//	nas           nfs: volumes, stale mounts, and the deadline that stops a pod
//	runtime       nodes that renew their Lease, and start no pod or have a hung container runtime
//	monitor       the node monitor and its reports
//	shutdown      the kubelet's graceful node shutdown
//	ports         what the kubelets' ports answer
//	devices       BMCs, outlets and their agent
//	durations     the time that a fence takes, and that a pod takes to stop
//	storage       the storage and its driver, with both fences
//	backends      outages of the storage and of its node plugins, and StorageClasses
//	attacher      the vendor's attacher, and the admission policy of the detach fence
//	election      that attacher on two nodes, where it can freeze
//	attacherpods  that attacher in pods that a drain moves
//	daemons       storage that runs on the nodes
//	controlplane  etcd and the API servers, and their outages
//	kubernetes    the StatefulSet, attach-detach and node lifecycle controllers
//	lifecycle     the taints for a node's conditions, and the removal of a deleted Node's pods
//	scheduler     the scheduler and an autoscaler
//	operators     Deployments, an operator that owns its pods, and disruption budgets
//	deletions     taint eviction and the garbage collector of pods, at their default rates
//	users         drains, reboots, repairs and other things that people do
//	tools         kured, Talos, OpenShift, Cluster API, Karpenter and cluster-autoscaler
//	draws         the random numbers of a seed
//	jitter        the seeded jitter of ha-sidecar and client-go
//	clusters      random clusters of 3 to 12 nodes with the default limit
//	replica       the processes of ha-sidecar
//	connection    their requests to the API server
//	endpoint      their status and metrics
//	contract      what the model knows of the product
//	expect        what scenarios wait for and compare
//	script        histories that can be played again, and their outcomes
//
// The files history_NAME_test.go draw and play the random histories:
//
//	alone         W14; each history with ha-sidecar and without
//	incidents     the troubles of the storage and the fragile pods in those histories
//	neighbours    the pods that share a failing node, in those histories and in the ordinary days
//	ordinary      W15; days without a real failure
//	hiccups       the events of those days that befall nodes
//	upkeep        those that befall the storage and its driver
//	coldstart     those that follow a power cut
//	aftermath     a second failure, whatever became of the first node
//	obedience     a user who takes each remedy literally
//	nights        histories with one event, which no user attends to until the pager fires
//	nightevents   those events
//	responder     the user on call in those, who does what status prints
//	obedient      each history with a user who runs what status prints, and with one who does nothing
//	pasting       the first of those users
//	careless      histories of a user who has set enforce and a fence, and nothing else
//	omissions     those users
//
// The files judge_NAME_test.go decide whether what happened was allowed:
//
//	invariants    W9, and one writer for each volume; checked in every test
//	harm          W10; checked in every test
//	oldboot       W13; checked in every test
//	forfeits      the judge of the pods whose deletion is a loss, for the paired histories and the ordinary days
//	uptime        the comparison of both runs of a paired history
//	exemptions    the documented costs that this comparison allows
//	rules         the critical alerts of the chart, read from its file
//	pager         those alerts, as a user gets them
//	deadlines     the judge of that pager, for the histories of alone and nights
//	obstacles     the facts of a world that choose the time of a page
//	costs         the judge of the ordinary days, with the documented costs
//	truth         W11 and W12; checked in untidy histories
//	losses        acknowledged writes, local disks and shared disks; checked in the careless histories
//
// TestRandomFaults plays random histories. TestVariants plays shorter ones several times, each time with one thing
// added, and compares the outcomes. TestUntidyHistories also breaks what a fence needs, and judges the answers of
// status. TestNeverWorseThanKubernetesAlone plays each history twice. TestOrdinaryDaysCostNothing plays each day with
// each protection. TestSecondFailures plays a failure after another one, and in an untouched cluster. Each of its seeds
// has a second history, in which something stays on the first node.
// TestOnCall leaves a failure unattended, judges the pager, and then follows status. TestCarelessUsers leaves out
// whatever a user can leave out, and allows no second writer and no loss. TestObedientUserIsNeverWorseOff plays each
// history with a user who runs each command of status and with one who does nothing, and compares how they end.
// For all of them, -histories=N plays more, and -first=SEED -histories=1 plays one again.
// TestAccidentAtEachPoint plays a sample of its combinations, and all with -every=1.
//
// A seed repeats the cluster, the settings, the faults and their times, because all are drawn before the world starts.
// It repeats the mishap of the nth operation of one name on one object, and the jitter at each instant. The last failure
// of an untidy history hits the pod that the seed ranks first among those that status calls protected.
//
// A seed does not repeat what Go leaves to chance inside ha-sidecar: the order of goroutines that wake at one instant,
// the choice of a select, and the order of a map. Nor does it repeat random names, or client-go's delay before it sends
// an event again. So totals can differ between two runs, and a fault that needs one order may need -count to show again.
// make histories TWICE=1 measures this. To keep it so, draw nothing from a shared sequence once a world runs (see
// history.about), and sort a map before a loop over it writes to the API server.
//
// The model has no RBAC, but for the right to patch pods. Its Kubernetes sets the NoExecute taint for a node's
// condition only when it evicts, after five minutes. No process of ha-sidecar dies with a machine unless a scenario
// kills it. Its kubelets neither combine nor drop events, and no event expires. They correct a mark within ten seconds,
// but the node lifecycle controller's Ready=False at once. A fence and the stop of a pod take one step, except in the
// paired histories, in the ordinary days, and where a scenario sets world.durations.
package model
