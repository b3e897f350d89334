package virtualnode

import (
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mountns"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/projected"
)

// spec turns a container into a process. volumes are the paths of the pod's volumes, by name.
func (p *podProvider) spec(pod *v1.Pod, c *v1.Container, id process.ID, volumes map[string]string) (process.Spec, error) {
	spec := process.Spec{ID: id}
	if c.RestartPolicy != nil {
		return spec, fmt.Errorf("container %s: restartable init containers are not supported", c.Name)
	}
	if probe := c.ReadinessProbe; probe != nil && probe.Exec == nil && probe.HTTPGet == nil {
		return spec, fmt.Errorf("container %s: %w", c.Name, errProbeKind)
	}
	env, vars, err := p.environment(pod, c)
	if err != nil {
		return spec, err
	}
	spec.Env = env
	if spec.Argv, err = command(c, entrypoint(p.cfg.Images, c.Image), vars); err != nil {
		return spec, err
	}
	home := filepath.Join(p.runtime.Dir(id), "work")
	if mountns.Supported() == nil {
		spec.Namespace, err = p.namespace(pod, c, home, spec.Argv[0], volumes)
	} else {
		spec.WorkDir, err = prepareWorkDir(home, c, volumes)
	}
	return spec, err
}

func (p *podProvider) environment(pod *v1.Pod, c *v1.Container) ([]string, map[string]string, error) {
	base := map[string]string{"PATH": os.Getenv("PATH"), "HOSTNAME": pod.Name, "HOME": "/"}
	if host, port, err := net.SplitHostPort(p.cfg.APIServer); err == nil {
		base["KUBERNETES_SERVICE_HOST"], base["KUBERNETES_SERVICE_PORT"] = host, port
	}
	addressed := *pod // The watch may not have delivered the status yet.
	addressed.Status.HostIP, addressed.Status.PodIP = p.cfg.IP, p.podIP(pod)
	return environment(&addressed, c, base)
}

// podIP is a loopback address outside 127.0.0.0/16, which is left to nodes. It follows from the
// UID, so that neither a restart nor another cluster on the machine needs coordination.
func (p *podProvider) podIP(pod *v1.Pod) string {
	if pod.Spec.HostNetwork {
		return p.cfg.IP
	}
	sum := sha256.Sum256([]byte(pod.UID))
	return net.IPv4(127, 1+sum[0]%254, sum[1], 1+sum[2]%254).String()
}

// entrypoint finds the program of an image by its full name, then without digest and tag.
func entrypoint(images map[string]string, image string) string {
	if program, ok := images[image]; ok {
		return program
	}
	if name, _, ok := strings.Cut(image, "@"); ok {
		return entrypoint(images, name)
	}
	if tag := strings.LastIndex(image, ":"); tag > strings.LastIndex(image, "/") {
		return images[image[:tag]]
	}
	return ""
}

// namespace describes the container's mount namespace, and prepares the machine's side of it.
func (p *podProvider) namespace(pod *v1.Pod, c *v1.Container, home, program string, volumes map[string]string) (*mountns.Spec, error) {
	mounts, err := containerMounts(c, volumes)
	if err != nil {
		return nil, err
	}
	if err := linkMounts(home, mounts, func(m containerMount) string { return m.Target }); err != nil {
		return nil, err
	}
	spec := &mountns.Spec{Home: home, Visible: append(filepath.SplitList(os.Getenv("PATH")), filepath.Dir(program))}
	if c.WorkingDir != "" {
		spec.Dir = filepath.Join("/", c.WorkingDir)
	}
	for _, m := range mounts {
		vol := &pod.Spec.Volumes[slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == m.volume })]
		m.ReadOnly = m.ReadOnly || projected.Source(vol) != nil
		spec.Mounts = append(spec.Mounts, m.Mount)
		if !m.Propagates() {
			continue
		}
		if err := mountns.Share(m.Source, p.cfg.RootDir); err != nil {
			return nil, fmt.Errorf("volume %s: %w", m.volume, err)
		}
		// The paths in CSI calls are the machine's, so a node plugin needs the directory there too.
		if vol.HostPath != nil && mountns.Within(m.Source, p.cfg.RootDir) && m.Target != m.Source {
			m.Target = m.Source
			spec.Mounts = append(spec.Mounts, m.Mount)
		}
	}
	return spec, nil
}
