// Package nodemonitor checks the mounted volumes of a CSI driver on its node, and reports those that
// fail. It runs next to the node plugin but does not depend on it: it probes the filesystem and the
// block device through the kernel.
//
// The loop in monitor.go handles a volume in these steps:
//   - find.go finds it in the kubelet's directory and the mount table. replaced.go adds the earlier
//     mounts that its pod still uses.
//   - check.go probes it: devicestate.go and device.go its block device, filesystem.go and
//     writeprobe.go its filesystem.
//   - states.go records the result and decides what to report, by the rules in condition.go.
//   - report.go writes the report to a CSINode annotation, for ha-sidecar's leader.
//   - After a fence, clean.go reports the volume once leftovers.go finds no mount of it and
//     superblocks.go finds nothing that can still write.
//
// A system call on failing storage may never return. So each volume is checked in its own goroutine,
// one check at a time.
package nodemonitor
