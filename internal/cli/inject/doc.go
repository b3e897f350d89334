// Package inject is "kubectl ha-sidecar inject", which replaces the upstream sidecars in a CSI driver's manifests
// by ha-sidecar (ADR 58). It needs no cluster. The manifests pass through these files:
//
//	command.go    reads the command line and the input, and prints nothing unless all steps succeed
//	stream.go     splits the input into documents, and keeps the text of each
//	objects.go    finds the workloads, CSIDrivers and roles in the documents
//	sidecars.go   recognizes the upstream sidecars, and an ha-sidecar that is there already
//	target.go     chooses the driver, its controller workload and its node plugins
//	plan.go       decides which sidecars go and what else changes, in a pure function
//	sockets.go    separates the sidecars of several drivers in one pod
//	update.go     changes the settings of an ha-sidecar that is there already
//	args.go       reads a container's command line
//	flags.go      turns the sidecars' flags into those of ha-sidecar; gates.go does that for the feature gates
//	container.go  joins the rest of their containers; endpoint.go adds the port and the probes
//	checks.go     refuses what would crash, cannot work or deletes data; warnings.go names what can break or is useless
//	rollout.go    lets the new pods take over from the old ones, and start on a held node
//	edit.go       makes the changes in a document; kustomize.go prints them as patches instead
//	include.go    prints the lines for the driver's own chart instead
//	values.go     derives the chart's values from the new container; policies.go decides on the admission policies
//	report.go     says what has changed, and what to run next
package inject
