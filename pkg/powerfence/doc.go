// Package powerfence switches off the machine of a failed node, so that its pods can start elsewhere with
// any CSI driver. It runs the built-in agents, those of ClusterLabs, or any program with their contract.
//
// A failed node goes through these files:
//
//	controller.go  reconciles the nodes that the Planner names, and those with a record
//	reconcile.go   reads the node and runs its next step
//	decide.go      chooses that step
//	obstacles.go   decides which machines may not be switched off, with trust.go (failed and missing tests),
//	               limit.go, localdisks.go and rate.go
//	cordon.go      only reads the power of a node that is cordoned, or has announced a shutdown
//	readoff.go     finds machines that are off already, which need no wait and no limit
//	reboot.go      gives a machine that has started the time to boot, and reboots one that stays hung after a storage fence
//	off.go         writes the record (record.go), switches the machine off, and taints the node out-of-service
//	on.go          switches it on once its pods are gone, and removes the taint when it has booted
//	destroyed.go   handles a machine that can never run again, also after its Node was deleted
//	stop.go        stops all power fencing if a node outlives being switched off
//
// The taint is the only result: Kubernetes and every ha-sidecar act on it.
//
// file.go reads the devices, devices.go maps them to nodes, method.go decides when they prove a machine off, and
// agent.go runs their agents. check.go asks the devices of running nodes. prove.go tests one, results.go stores the
// outcome, and interrupted.go ends a test whose process has died. status.go reports all this.
//
// A built-in agent (builtin.go) names its machine: identify.go asks it, and compare.go compares the answer with the Node.
package powerfence
