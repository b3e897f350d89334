package survey

import (
	"fmt"
	"maps"
	"path"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// checkPlugins finds the DaemonSets of node plugins that do not tolerate the hold. A held node needs its plugin
// to unmount.
func (s *Surveyor) checkPlugins() (problems []status.Problem) {
	// The value is the plugin's driver.
	intolerant := map[string]string{}
	for _, pod := range list[v1.Pod](s.pods) {
		if !move.IsOwnedBy(pod, "DaemonSet") {
			continue
		}
		if driver := s.driverOfPlugin(pod); driver != "" && !hold.IsTolerated(pod, s.cfg.Drivers.Name()) {
			intolerant[pod.Namespace+"/"+metav1.GetControllerOfNoCopy(pod).Name] = driver
		}
	}

	// A plugin without volumes has nothing to unmount. A sidecar's own driver is about to have some.
	if s.cfg.Drivers.IsCluster() && len(intolerant) > 0 {
		inUse := s.driversWithVolumes()
		maps.DeleteFunc(intolerant, func(_, driver string) bool {
			isKnown := get[storagev1.CSIDriver](s.csiDrivers, driver) != nil // otherwise the name is only that of a folder
			return isKnown && !inUse.Has(driver)
		})
	}

	taint := hold.Taint(s.cfg.Drivers.Name())
	for _, name := range slices.Sorted(maps.Keys(intolerant)) {
		remedy := fmt.Sprintf("add the toleration {key: %s, operator: Exists} to that DaemonSet", taint.Key)
		if setting := catalog.DriverNamed(intolerant[name]).TolerationSetting; setting != "" {
			remedy = fmt.Sprintf("add %s:%s to %s; that can wait for the next maintenance", taint.Key, taint.Effect, setting)
		}

		problems = append(problems, status.Problem{
			Code: status.HoldNotTolerated, Warning: true,
			Message: fmt.Sprintf("the node plugin in DaemonSet %s does not tolerate the hold, so its pod is not recreated on a held node", name),
			Remedy:  remedy,
		})
	}
	return append(problems, s.checkTiedPods()...)
}

func (s *Surveyor) driversWithVolumes() sets.Set[string] {
	drivers := sets.New[string]()
	for _, pv := range list[v1.PersistentVolume](s.volumes) {
		drivers.Insert(move.StorageOf(pv).Driver)
	}
	return drivers
}

// checkTiedPods finds the pods that only one node can run, and that a hold would keep off that node. It leaves out the
// pods of DaemonSets, which are not evicted from a failed node.
func (s *Surveyor) checkTiedPods() (problems []status.Problem) {
	driver := s.cfg.Drivers.Name()
	held := s.heldNodes()
	tied := sets.New[string]()
	waiting := sets.New[string]()

	for _, pod := range list[v1.Pod](s.pods) {
		if move.CheckOwner(pod).Reason != "" || move.IsOwnedBy(pod, "Pod") {
			continue
		}

		awaits := func(node *v1.Node) bool {
			return pod.Spec.NodeName == "" && hold.ShutsOutOf(node, pod, driver, s.volumesOf(pod)...)
		}
		if i := slices.IndexFunc(held, awaits); i >= 0 {
			waiting.Insert(move.PodName(pod) + " (" + held[i].Name + ")")
		} else if hold.ShutsOut(pod, driver) != "" && len(kube.ClaimNames(pod)) == 0 {
			tied.Insert(move.PodName(pod))
		}
	}

	report := func(finding string, pods sets.Set[string]) {
		if len(pods) > 0 {
			problems = append(problems, status.Problem{
				Code: status.HoldNotTolerated, Warning: true, Message: finding + ": " + text.Names(sets.List(pods)),
				Remedy: fmt.Sprintf("if they serve the storage, give them the toleration {key: %s, operator: Exists}; with Rook, in the CephCluster's placement", hold.Taint(driver).Key),
			})
		}
	}
	report("these pods wait for the only node that can run them, which is held until it reboots or has no old mounts", waiting)
	report("each of these pods can run on only one node, and could not start there while that node is held", tied)
	return problems
}

// driverOfPlugin returns the watched driver whose node plugin a pod is, or "". By convention, a plugin has a hostPath that
// is named after its driver. That directory must be in the kubelet's directory plugins, or else the pod must also mount
// plugins_registry.
func (s *Surveyor) driverOfPlugin(pod *v1.Pod) string {
	registers := false
	named := ""
	for i := range pod.Spec.Volumes {
		if host := pod.Spec.Volumes[i].HostPath; host != nil {
			parent, dir := path.Split(path.Clean(host.Path))
			watched := s.cfg.Drivers.Has(dir)
			isPluginDir := watched && path.Base(parent) == "plugins"
			if isPluginDir && get[storagev1.CSIDriver](s.csiDrivers, dir) != nil {
				return dir
			}

			registers = registers || dir == "plugins_registry"
			if watched {
				named = dir
			}
		}
	}

	if !registers {
		return ""
	}
	return named
}
