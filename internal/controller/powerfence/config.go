package powerfence

import (
	"context"
	"errors"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Planner knows the pods of failed nodes.
type Planner interface {
	// NodesWithOrder returns the nodes for which the plan has that order, and none that is outdated.
	NodesWithOrder(plan.MachineOrder) []string
	Plan() plan.Plan
}

// Heartbeats knows which nodes renew their Leases.
type Heartbeats interface {
	// Overdue returns the sorted names of the nodes that do not.
	Overdue() []string
	// ReadStillFailed reads from the API server whether a node has not renewed its Lease since it was found to
	// have failed, although it could have.
	ReadStillFailed(ctx context.Context, node string) (bool, error)
}

// Evidence knows what the kubelets' ports show, and lets a node fail before Kubernetes has noticed.
type Evidence interface {
	Evidence() volume.NodeEvidence
	FailedEarly(node string) bool
	// NoteReadsOff gets the answer of a proven device, which was asked while the node's Lease had renewTime.
	NoteReadsOff(node string, renewTime time.Time, off bool)
	// NoteDeviceChecked follows NoteReadsOff, if the node's devices had been checked before they were asked.
	NoteDeviceChecked(node string, renewTime time.Time)
}

type noEvidence struct{}

func (noEvidence) Evidence() volume.NodeEvidence        { return volume.NodeEvidence{} }
func (noEvidence) FailedEarly(string) bool              { return false }
func (noEvidence) NoteReadsOff(string, time.Time, bool) {}
func (noEvidence) NoteDeviceChecked(string, time.Time)  {}

// Config is what a Controller needs.
type Config struct {
	// File is the path of the devices. It is read again while the controller runs.
	File string
	// MaxFailingNodes and MaxSilentNodes are the Planner's limits. They only raise the default of maxOffsPerHour.
	MaxFailingNodes, MaxSilentNodes intstr.IntOrString
	// ReconnectTimeout is that of nodestate.Config. The controller only warns if it is too long.
	ReconnectTimeout time.Duration
	// Evidence is optional.
	Evidence Evidence
	// Namespace holds StopConfigMap, powerproof.ConfigMapName and OffsConfigMap.
	Namespace string
	// NodeName is the node of this process, if it has one.
	NodeName string

	Planner Planner
	// NoteDestroyed is called when Controller.Destroyed has a new node. It is optional.
	NoteDestroyed func(node string)
	Heartbeats    Heartbeats
	IsLeader      func() bool
	Client        kubernetes.Interface
	// Informers gives Nodes, Pods, PersistentVolumes and VolumeAttachments. The caller starts it after New.
	Informers informers.SharedInformerFactory
	// LeaseInformer watches the Leases in kube-node-lease.
	LeaseInformer cache.SharedIndexInformer
	Recorder      record.EventRecorder
	// Subject gets the events about File.
	Subject *v1.ObjectReference
	// Registry is optional.
	Registry metrics.KubeRegistry
	// Clock defaults to the real clock.
	Clock clock.WithTicker
}

func (c *Config) complete() error {
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	if c.Evidence == nil {
		c.Evidence = noEvidence{}
	}
	if c.NoteDestroyed == nil {
		c.NoteDestroyed = func(string) {}
	}

	incomplete := c.Namespace == "" || c.Planner == nil || c.Heartbeats == nil || c.IsLeader == nil || c.Client == nil ||
		c.Informers == nil || c.LeaseInformer == nil || c.Recorder == nil || c.Subject == nil
	if incomplete {
		return errors.New("powerfence: Namespace, Planner, Heartbeats, IsLeader, Client, Informers, LeaseInformer, Recorder and Subject are required")
	}
	return nil
}
