package inject

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strconv"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// A new port is taken from this range, which is below the NodePorts. It depends on the driver's name, because the
// controllers of several drivers may share the network of one node.
const firstPort, portCount = 29700, 290

func (f flags) endpoint() string { return cmp.Or(f["http-endpoint"], f["metrics-address"]) }

// port returns that of the endpoint, or 0.
func (f flags) port() int32 {
	_, text, _ := net.SplitHostPort(f.endpoint())
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return int32(port)
}

// endpointOwner returns the sidecar whose port and probes ha-sidecar takes over, or nil.
func (p *plan) endpointOwner() *sidecar {
	i := slices.IndexFunc(p.replaced, func(s *sidecar) bool { return s.flags.port() != 0 })
	if i < 0 || p.options.flags.endpoint() != "" {
		return nil
	}
	return p.replaced[i]
}

// chooseEndpoint sets --http-endpoint, without which kubectl ha-sidecar status gets no answer.
func (p *plan) chooseEndpoint() {
	if owner := p.endpointOwner(); owner != nil {
		p.flags["http-endpoint"] = owner.flags.endpoint()
		if path, given := owner.flags["metrics-path"]; given {
			p.flags["metrics-path"] = path
		}
		return
	}
	port := firstPort + int(crc32.ChecksumIEEE([]byte(p.driver))%portCount)
	for slices.ContainsFunc(p.workloads, func(w *workload) bool { return w.mentions(strconv.Itoa(port)) }) {
		port++
	}
	p.flags["http-endpoint"] = ":" + strconv.Itoa(port)
}

func (p *plan) addPortAndProbes(c *v1.Container) error {
	port := p.flags.port()
	if port == 0 {
		return fmt.Errorf("--http-endpoint=%s: give :PORT, with a number that the probes can use", p.flags.endpoint())
	}
	if owner := p.endpointOwner(); owner != nil {
		c.Ports = slices.Clone(owner.Ports)
		c.LivenessProbe, c.ReadinessProbe, c.StartupProbe = networkProbe(owner.LivenessProbe), networkProbe(owner.ReadinessProbe), networkProbe(owner.StartupProbe)
	} else {
		c.Ports = []v1.ContainerPort{{Name: containerName, ContainerPort: port}}
	}
	if moved := filter(p.replaced, func(s *sidecar) bool { return s.flags.endpoint() != "" && s.flags.port() != port }); len(moved) > 0 {
		p.notef("The metrics of %s are now on port %d. Nothing listens on the old ports, so remove any scrape of them.", names(moved), port)
	}
	host, _, _ := net.SplitHostPort(p.flags.endpoint())
	if host != "localhost" && !net.ParseIP(host).IsLoopback() {
		host = ""
	} else if !p.target.pod().HostNetwork {
		return nil // the kubelet cannot reach the pod's loopback interface
	}
	get := func(path string) *v1.Probe {
		return &v1.Probe{ProbeHandler: v1.ProbeHandler{HTTPGet: &v1.HTTPGetAction{Host: host, Path: path, Port: intstr.FromInt32(port)}}}
	}
	// Only /readyz shows a rollout that the roles are there, and the leader that a standby's driver works.
	c.LivenessProbe, c.ReadinessProbe = cmp.Or(c.LivenessProbe, get("/livez")), get("/readyz")
	return nil
}

// networkProbe returns nil for a probe that runs a program of the old image.
func networkProbe(probe *v1.Probe) *v1.Probe {
	if probe == nil || probe.Exec != nil {
		return nil
	}
	return probe
}
