package inject

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
)

// chooseWorkload returns the workload that gets ha-sidecar. A driver has only one, since all its replicas share a Lease.
func (o *objects) chooseWorkload(name, driver string) (*workload, error) {
	candidates := filter(o.workloads, func(w *workload) bool { return w.hasOurs() || w.sidecars() != nil })
	if len(candidates) == 0 {
		return nil, errors.New("the input has no Deployment, StatefulSet or DaemonSet with csi-provisioner, csi-attacher, csi-resizer, csi-snapshotter " +
			"or the external health monitor; pass the manifests of the driver's controller. If an operator creates that, run kubectl ha-sidecar init instead")
	}
	all := names(candidates)
	if name != "" {
		if candidates = filter(candidates, func(w *workload) bool { return w.isNamed(name) }); len(candidates) == 0 {
			return nil, fmt.Errorf("--workload=%s has no upstream sidecar, or is not in the input; choose from %s", name, all)
		}
	}
	if driver != "" {
		candidates = prefer(candidates, func(w *workload) bool { return w.mentions(driver) })
	}
	// Some drivers give their resizer or snapshotter a pod of its own.
	if len(o.drivers) == 1 {
		candidates = prefer(candidates, func(w *workload) bool {
			return w.hasOurs() || hasSidecar(w.sidecars(), provisioner) || hasSidecar(w.sidecars(), attacher)
		})
	}
	if len(candidates) > 1 {
		return nil, fmt.Errorf("several workloads have sidecars: %s; choose the one with the driver's attacher by --workload=[NAMESPACE/]NAME, and name its driver with --driver", names(candidates))
	}
	return candidates[0], nil
}

// prefer returns the items that are wanted, or all if none is.
func prefer[T any](items []T, wanted func(T) bool) []T {
	if preferred := filter(items, wanted); len(preferred) > 0 {
		return preferred
	}
	return items
}

func (w *workload) hasOurs() bool { return slices.ContainsFunc(w.pod().Containers, isOurs) }

// servedDriver returns the driver for which an earlier run has added ha-sidecar, or "".
func (w *workload) servedDriver() string {
	for _, c := range filter(w.pod().Containers, isOurs) {
		for _, variable := range c.Env {
			if variable.Name == coverage.EnvInjected {
				return variable.Value
			}
		}
	}
	return ""
}

func (w *workload) isNamed(name string) bool {
	return name == w.Name || name == w.Namespace+"/"+w.Name || strings.EqualFold(name, w.Kind+"/"+w.Name)
}

// chooseDriver returns the name of the workload's driver. A wrong one would give it roles for the wrong Leases.
func (o *objects) chooseDriver(w *workload, given string) (string, error) {
	candidates := slices.Sorted(maps.Keys(o.drivers))
	served, mentioned := w.servedDriver(), filter(candidates, w.mentions)
	switch {
	case served != "" && cmp.Or(given, served) != served:
		return "", fmt.Errorf("%s has an ha-sidecar for %s already, and a pod can have only one; for the failover of several drivers, run kubectl ha-sidecar init", w, served)
	case served != "":
		return served, nil
	case given != "" && len(mentioned) > 0 && !w.mentions(given):
		return "", fmt.Errorf("--driver=%s: %s seems to run %s; choose the driver's own with --workload", given, w, mentioned[0])
	case given == "" && len(candidates) == 0:
		return "", errors.New("the input has no CSIDriver, so the driver's name is not known; add that object to the input, or set --driver")
	case len(candidates) == 0, slices.Contains(candidates, given):
		return given, nil
	case given != "":
		return "", fmt.Errorf("--driver=%s is no CSIDriver of the input, which has %s", given, strings.Join(candidates, ", "))
	}
	if candidates = prefer(candidates, w.mentions); len(candidates) > 1 {
		return "", fmt.Errorf("the input has several CSIDrivers: %s; name that of %s with --driver", strings.Join(candidates, ", "), w)
	}
	return candidates[0], nil
}

// nodePlugins returns the workloads that register the driver with the kubelets.
func (o *objects) nodePlugins(driver string) []*workload {
	plugins := filter(o.workloads, func(w *workload) bool { return w.kubeletDir() != "" })
	if len(plugins) == 1 && len(o.drivers) <= 1 {
		return plugins // its directory need not have the driver's name
	}
	return filter(plugins, func(w *workload) bool { return w.mentions(driver) })
}

// kubeletDir returns the directory below which a node plugin registers, or "" for any other workload.
func (w *workload) kubeletDir() string {
	if dir := kube.KubeletDirOf(w.pod().Volumes); dir != "" {
		return dir
	}

	for _, socket := range w.nodeSockets() {
		if dir, _, found := strings.Cut(socket, "/plugins/"); found {
			return dir
		}
	}
	return ""
}

// nodeSockets returns the sockets that a node plugin registers, as paths of the host.
func (w *workload) nodeSockets() (sockets []string) {
	for _, c := range w.containers() {
		registrar, _ := flagsOf(c) // nil for a command line of another form
		if socket := registrar["kubelet-registration-path"]; socket != "" && !isVariable(socket) {
			sockets = append(sockets, path.Clean(strings.ReplaceAll(socket, `\`, "/")))
		}
	}
	return sockets
}

func (w *workload) runsOnLinux() bool {
	return w.pod().NodeSelector[v1.LabelOSStable] != string(v1.Windows) && path.IsAbs(w.kubeletDir())
}
