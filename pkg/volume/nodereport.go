package volume

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// NodeReport is the value of the CSINode annotation NodeReportKey(driver): what the node
// monitor knows about the driver's volumes on its node.
type NodeReport struct {
	// Time is when the report was written, by the node's clock. It changes with each report
	// and is compared with the previous one only.
	Time metav1.MicroTime `json:"time"`
	// Interval is the time between two checks of a volume, and so the most by which two nodes' reports of
	// one failure can differ.
	Interval metav1.Duration `json:"interval,omitzero"`
	// Pod is the namespace/name of the pod that the monitor runs in; empty if it runs in none.
	Pod string `json:"pod,omitempty"`
	// Volumes are failing, or have recently recovered.
	Volumes []VolumeReport `json:"volumes,omitempty"`
	// Disks has the DiskID of each volume that is mounted with a filesystem for one node, such as ext4. It may also have
	// some that have left the node.
	Disks []string `json:"disks,omitempty"`
	// Clean are fenced volumes of which nothing is left on the node.
	Clean []CleanVolume `json:"clean,omitempty"`
	// NotClean are the other fenced volumes. It is for people: no decision depends on it.
	NotClean []NotCleanVolume `json:"notClean,omitempty"`
	// Network is nil if the monitor cannot see the node's interfaces.
	Network *NodeNetwork `json:"network,omitempty"`
}

// NodeNetwork has the IP addresses that a network fence of the node must block.
type NodeNetwork struct {
	BootID string `json:"bootID"`
	// Interfaces are the addresses from which the node can open a connection.
	Interfaces []string `json:"interfaces"`
	// Clients are the addresses at which the storage sees the node's mounts, as far as the kernel shows them.
	Clients []string `json:"clients,omitempty"`
	// Sources are the local addresses of the node's connections to Ceph. NAT may change them on the way.
	Sources []string `json:"sources,omitempty"`
}

// VolumeReport is the condition of one or more volumes.
type VolumeReport struct {
	Handles []Handle `json:"handles"`
	// Condition is nil for volumes that have recovered.
	Condition *Condition `json:"condition,omitempty"`
}

// CleanVolume is a fenced volume that has left the node.
type CleanVolume struct {
	Handle Handle `json:"handle"`
	// HeldSince is copied from the node's HoldRecord: a later hold of the same volume needs
	// a report of its own.
	HeldSince metav1.Time `json:"heldSince"`
}

// NotCleanVolume is a fenced volume that may still be on the node.
type NotCleanVolume struct {
	Handle Handle `json:"handle"`
	// Message says what is left of the volume, or what keeps the monitor from knowing.
	Message string `json:"message"`
}

// Encode renders the report as the annotation's value.
func (r NodeReport) Encode() (string, error) {
	return encode("node report", r)
}

// ParseNodeReport reads the value of a CSINode annotation NodeReportKey(driver). It cuts the texts of a Condition to
// their limits, because they are repeated for each volume.
func ParseNodeReport(value string) (NodeReport, error) {
	var r NodeReport
	if err := json.Unmarshal([]byte(value), &r); err != nil {
		return NodeReport{}, fmt.Errorf("reading node report: %w", err)
	}
	const maxReason, maxMessage = 256, 1024
	for _, v := range r.Volumes {
		if c := v.Condition; c != nil {
			c.Kind, c.Reason, c.Message = cutText(c.Kind, maxReason), cutText(c.Reason, maxReason), cutText(c.Message, maxMessage)
		}
	}
	return r, nil
}

// NodeReportsOf returns the readable reports of all node monitors on a CSINode, which may be nil.
func NodeReportsOf(csiNode *storagev1.CSINode) (reports []NodeReport) {
	if csiNode == nil {
		return nil
	}

	for key, value := range csiNode.Annotations {
		if !strings.HasPrefix(key, NodeReportKey("")) {
			continue
		}
		if report, err := ParseNodeReport(value); err == nil {
			reports = append(reports, report)
		}
	}
	return reports
}

// DiskID stands for a volume in NodeReport.Disks. It is a hash, because a node can have a thousand volumes with long IDs.
func DiskID(driver, volumeID string) string {
	sum := sha256.Sum256([]byte(driver + handleSeparator + volumeID))
	return hex.EncodeToString(sum[:6])
}

// cutText returns the whole characters within the first limit bytes of s.
func cutText[T ~string](s T, limit int) T {
	return T(strings.ToValidUTF8(string(s[:min(len(s), limit)]), ""))
}
