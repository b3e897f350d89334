// Package nodemonitor examines the volumes of a CSI driver that are mounted on its node, and
// reports those that fail. It runs beside the driver's node plugin and needs nothing from the
// driver: it sees what the kernel says about the filesystem and the block device.
//
// One volume's way through the files: find.go finds it in the kubelet's directory and in the
// mount table; check.go, and device.go for its block device, examine it; states.go remembers
// the results and decides what to report; report.go writes the report as an annotation of the
// CSINode, where ha-sidecar's leader reads it. clean.go reports when a volume that the node
// was cut off from has left it, which left.go and filesystems.go find out.
//
// A system call on storage that fails may never return. Each volume is therefore examined in a
// goroutine of its own, and not again before that has returned.
package nodemonitor
