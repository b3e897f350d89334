package virtualnode

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"
)

// Config configures an Agent. Zero durations and quantities mean the defaults shown.
type Config struct {
	// Name of the node. The client must be system:node:<Name>.
	Name string
	// RootDir holds everything that has to outlive the process, absolute.
	RootDir string
	Client  kubernetes.Interface
	// CSINodeSockets are the endpoints of the drivers' node services.
	CSINodeSockets []string
	// APIServer is the host:port at which containers reach the API server; empty for none.
	APIServer string
	// ClientCAs verify the API server when it asks for logs or exec, which are served on IP if that
	// is a loopback address; nil for neither.
	ClientCAs *x509.CertPool
	// Images are the programs of containers without a command, by image. A name without a tag
	// stands for all tags.
	Images map[string]string
	// Faults are switched over the control socket; nil for none.
	Faults *Faults
	// Recorder records pod events; nil discards them.
	Recorder record.EventRecorder
	Clock    clock.WithTicker

	// BootID is node.status.nodeInfo.bootID. Without it one is made up for every
	// boot; a restart of the agent that finds processes or mounts of its
	// predecessor is not a boot.
	BootID string
	Zone   string
	// IP is the node's InternalIP (127.0.0.1).
	IP     string
	Labels map[string]string
	// CPU, Memory and Pods are the node's capacity (4, 8Gi, 110).
	CPU, Memory resource.Quantity
	Pods        int64

	LeaseDuration        time.Duration // 40s
	LeaseRenewInterval   time.Duration // 10s
	PingTimeout          time.Duration // 5s
	NodeStatusInterval   time.Duration // 5m; changes are written at once
	VolumeHealthInterval time.Duration // 1m
	HousekeepingInterval time.Duration // 5s
	RestartBackoff       time.Duration // 10s, doubling
	RestartBackoffMax    time.Duration // 300s
	CSITimeout           time.Duration // 2m
	AttachTimeout        time.Duration // 2m
	APITimeout           time.Duration // 10s
	// ShutdownGrace bounds the grace of containers when the agent ends (30s).
	ShutdownGrace time.Duration
	// KeepContainers leaves containers and mounts alone when the agent ends.
	KeepContainers bool
}

func (c *Config) complete() error {
	if errs := validation.IsDNS1123Subdomain(c.Name); len(errs) > 0 {
		return fmt.Errorf("node name %q: %s", c.Name, errs[0])
	}
	if !filepath.IsAbs(c.RootDir) {
		return fmt.Errorf("root directory %q is not absolute", c.RootDir)
	}
	if c.Client == nil {
		return errors.New("no client")
	}
	for image, program := range c.Images {
		if !filepath.IsAbs(program) {
			return fmt.Errorf("program %q of image %s is not an absolute path", program, image)
		}
	}
	c.IP = cmp.Or(c.IP, nodeIP)
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	if c.Faults == nil {
		c.Faults = NewFaults()
	}
	if c.Recorder == nil {
		c.Recorder = &record.FakeRecorder{} // Without a channel it drops events.
	}
	if c.CPU.IsZero() {
		c.CPU = resource.MustParse("4")
	}
	if c.Memory.IsZero() {
		c.Memory = resource.MustParse("8Gi")
	}
	c.Pods = cmp.Or(c.Pods, 110)
	return c.completeDurations()
}

func (c *Config) completeDurations() error {
	for _, d := range []struct {
		name     string
		value    *time.Duration
		fallback time.Duration
	}{
		{"volume health interval", &c.VolumeHealthInterval, time.Minute},
		{"restart backoff", &c.RestartBackoff, 10 * time.Second},
		{"largest restart backoff", &c.RestartBackoffMax, 300 * time.Second},
		{"deadline of CSI calls", &c.CSITimeout, 2 * time.Minute},
		{"attach timeout", &c.AttachTimeout, 2 * time.Minute},
		{"deadline of API requests", &c.APITimeout, 10 * time.Second},
	} {
		*d.value = cmp.Or(*d.value, d.fallback)
		if *d.value < 0 {
			return fmt.Errorf("%s %v is negative", d.name, *d.value)
		}
	}
	return nil
}
