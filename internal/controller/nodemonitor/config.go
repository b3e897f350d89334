package nodemonitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Defaults of Config.
const (
	DefaultInterval   = 10 * time.Second
	DefaultTimeout    = 15 * time.Second
	DefaultKubeletDir = "/var/lib/kubelet"
)

// MinInterval is the least that Config.Interval and Config.Timeout may be.
const MinInterval = time.Second

// Config is what a Monitor needs. A zero duration, an empty directory or a nil Clock means
// its default.
type Config struct {
	// DriverName is the CSI driver whose volumes are checked.
	DriverName string
	// Drivers replaces DriverName, for several drivers.
	Drivers  volume.Drivers
	NodeName string
	// Pod is the namespace/name of this process's pod; empty if there is none. Its status shows
	// the leader whether the node is still monitored.
	Pod string
	// PodUID is the UID of that pod. If it is set, KubeletDir must contain the pod's directory.
	PodUID string
	Client kubernetes.Interface
	// Driver is asked about each volume too; nil for a driver that does not report health.
	Driver VolumeAsker
	// Registry is optional.
	Registry metrics.KubeRegistry
	Clock    clock.WithTicker

	// KubeletDir is the kubelet's --root-dir, mounted at the same path as on the host.
	KubeletDir string
	// Interval is the time between two checks of a volume.
	Interval time.Duration
	// Timeout is how long one call on a volume may take before the volume counts as stalled.
	Timeout time.Duration
	// WriteProbe also writes a small file to each volume.
	WriteProbe bool
}

// VolumeAsker asks the driver's node plugin about a volume. volume.ErrNoHealth means that the
// driver does not report health.
type VolumeAsker interface {
	NodeVolumeHealth(ctx context.Context, handle volume.Handle, path, stagingPath string) ([]volume.Condition, error)
}

func (c *Config) complete() error {
	c.KubeletDir = filepath.Clean(cmp.Or(c.KubeletDir, DefaultKubeletDir))
	c.Drivers = c.Drivers.Or(c.DriverName)
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	switch {
	case c.Drivers.Name() == "":
		return errors.New("nodemonitor: DriverName is missing")
	case c.Drivers.IsCluster() && c.Driver != nil:
		return errors.New("nodemonitor: Driver is one driver, and cannot serve Drivers")
	case c.NodeName == "":
		return errors.New("nodemonitor: NodeName is missing")
	case c.Client == nil:
		return errors.New("nodemonitor: Client is missing")
	case !filepath.IsAbs(c.KubeletDir):
		return fmt.Errorf("nodemonitor: KubeletDir %q is not an absolute path", c.KubeletDir)
	case c.Interval < MinInterval:
		return fmt.Errorf("nodemonitor: Interval is %v, must be at least %v", c.Interval, MinInterval)
	case c.Timeout < MinInterval:
		return fmt.Errorf("nodemonitor: Timeout is %v, must be at least %v", c.Timeout, MinInterval)
	}
	return nil
}
