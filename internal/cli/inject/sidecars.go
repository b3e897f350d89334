package inject

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

// containerName is the name of the container that inject adds.
const containerName = "ha-sidecar"

// controller is a controller of ha-sidecar. It also stands for the upstream sidecar that it replaces.
type controller string

const (
	provisioner controller = "provisioner"
	attacher    controller = "attacher"
	resizer     controller = "resizer"
	snapshotter controller = "snapshotter"
	health      controller = "health"
	failover    controller = "failover"
)

// replacing has the controllers that replace a sidecar. Where sidecars differ in a way that does not matter, the first one wins.
var replacing = []controller{provisioner, attacher, resizer, snapshotter, health}

const sidecarWord = `(provisioner|attacher|resizer|snapshotter|health)(?:-monitor(?:-controller)?)?`

var (
	// sidecarImage also matches the names that mirrors and distributions use, such as ose-csi-external-attacher-rhel9.
	sidecarImage = regexp.MustCompile(`(?:(?:^|[-_.])csi-(?:external-)?|^external-)` + sidecarWord + `(?:-(?:rhel\d+|ubi\d*|fips|amd64|arm64))*$`)
	sidecarName  = regexp.MustCompile(`^(?:csi-)?(?:external-)?` + sidecarWord + `$`)
)

func matchController(pattern *regexp.Regexp, name string) controller {
	if match := pattern.FindStringSubmatch(name); match != nil {
		return controller(match[1])
	}
	return ""
}

// sidecar is a container with an upstream sidecar.
type sidecar struct {
	v1.Container
	controller controller
	// flags is nil until readFlags has run.
	flags flags
}

func (s *sidecar) String() string { return s.Name }

// sidecars returns the workload's upstream sidecars, in the order of replacing.
func (w *workload) sidecars() (found []*sidecar) {
	for _, c := range w.containers() {
		if kind := recognize(c); kind != "" {
			found = append(found, &sidecar{Container: c, controller: kind})
		}
	}
	slices.SortStableFunc(found, func(a, b *sidecar) int {
		return slices.Index(replacing, a.controller) - slices.Index(replacing, b.controller)
	})
	return found
}

func hasSidecar(sidecars []*sidecar, c controller) bool {
	return slices.ContainsFunc(sidecars, func(s *sidecar) bool { return s.controller == c })
}

// recognize returns the controller that can replace a container, or "". The program decides, then the image.
// A name alone is not enough, because drivers also call their own containers "provisioner".
func recognize(c v1.Container) controller {
	if isOurs(c) {
		return ""
	}
	if kind := matchController(sidecarImage, programOf(c)); kind != "" {
		return kind
	}
	if kind := matchController(sidecarImage, imageName(c)); kind != "" {
		return kind
	}
	if strings.Contains(strings.Join(commandLine(c), " "), "-csi-address") {
		return matchController(sidecarName, c.Name)
	}
	return ""
}

// isOurs reports whether a container runs ha-sidecar beside a driver, and not a subcommand such as node-monitor.
func isOurs(c v1.Container) bool {
	if args := commandLine(c); len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		return false
	}
	return c.Name == containerName || imageName(c) == containerName
}

func imageName(c v1.Container) string {
	repository, _, _ := release.SplitImage(c.Image)
	return path.Base(repository)
}

// programOf is empty if the container runs its image's entrypoint.
func programOf(c v1.Container) string {
	if len(c.Command) == 0 {
		return ""
	}
	return path.Base(c.Command[0])
}

// readFlags parses the sidecar's command line.
func (s *sidecar) readFlags() (err error) {
	if program := programOf(s.Container); program != "" && matchController(sidecarName, program) != s.controller {
		return s.refuse("runs %q, so inject cannot read its flags", s.Command[0])
	}
	if s.flags, err = flagsOf(s.Container); err != nil {
		return s.refuse("%w", err)
	}
	// The roles and the socket's mount depend on these.
	for _, name := range []string{"csi-address", "node-deployment", "enable-capacity", "capacity-ownerref-level", "feature-gates"} {
		if isVariable(s.flags[name]) {
			return s.refuse("has --%s=%s, whose value is not in the manifests", name, s.flags[name])
		}
	}
	for _, name := range []string{"kubeconfig", "master"} {
		if s.flags[name] != "" {
			return s.refuse("has --%s, but the chart gives its roles to the pod's own ServiceAccount", name)
		}
	}
	if socketOf(s.Container) == "" {
		return s.refuse("mounts no volume with a unix socket at --csi-address=%s", s.flags.valueOr("csi-address", s.flags.socketPath()))
	}
	return nil
}

// refuse explains why the sidecar cannot be replaced. The container is the subject of the format.
func (s *sidecar) refuse(format string, args ...any) error {
	return fmt.Errorf("container %s %w; change that, or leave the container in the pod with --keep=%s", s.Name, fmt.Errorf(format, args...), s.Name)
}
