package model

import (
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has outages of the storage and of its node plugins, and StorageClasses.

// storageState is what the storage does with I/O. Its API works in each state, so a fence always succeeds.
type storageState string

const (
	storageWorks storageState = "works"
	// storageStalls holds I/O back. A pod cannot be killed meanwhile, and a new mount hangs.
	storageStalls storageState = "stalls"
	// storageFails answers I/O and new mounts with errors. The old mounts work again once it is back.
	storageFails storageState = "fails"
)

// volumeFault is what is wrong with one volume, on every node.
type volumeFault string

const (
	attachesNowhere volumeFault = "attaches nowhere"
	mountsNowhere   volumeFault = "mounts nowhere"
)

// setStorage sets the state of all volumes on all nodes. No reboot changes it.
func (w *world) setStorage(state storageState) {
	w.logf("the storage %s", state)
	w.storageOutage = func(*machine, string) storageState { return state }
}

func (w *world) stateOfStorage(m *machine, workload string) storageState {
	switch {
	case w.hasLostClassOf(m, workload):
		return storageFails
	case w.storageOutage == nil:
		return storageWorks
	}
	return w.storageOutage(m, workload)
}

func (w *world) hasLostClassOf(m *machine, workload string) bool {
	return m.lostClass != "" && w.classOf(workload) == m.lostClass
}

// classOf returns the StorageClass of a workload's volume, or "" while it has no volume.
func (w *world) classOf(workload string) string {
	if pv := fakeapi.Get[v1.PersistentVolume](w.api, "", volumeOf(w.templateOf(workload))); pv != nil {
		return pv.Spec.StorageClassName
	}
	return ""
}

// applyStorageOutage breaks the mounts of a machine's running pods while the storage is away, and mends them afterwards.
func (w *world) applyStorageOutage(m *machine) {
	for name := range m.awaitsStorage {
		m.broken.Delete(name)
		m.ioHangs = false
	}
	clear(m.awaitsStorage)
	defer w.breakStaleMounts(m)

	for name := range m.runs {
		state := w.stateOfStorage(m, name)
		if state == storageWorks || m.broken.Has(name) {
			continue
		}

		m.awaitsStorage.Insert(name)
		m.broken.Insert(name)
		if state == storageStalls {
			m.ioHangs = true
		}
	}
}

// removePlugins unregisters a machine's node plugins, so its kubelet takes them out of the CSINode. Mounts go on working.
func (w *world) removePlugins(m *machine) {
	w.logf("%s has no node plugins", m.name)
	m.pluginDown = true
	fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) { node.Spec.Drivers = nil })
}

// registerPlugins ends the effect of removePlugins, or of machine.pluginDown.
func (w *world) registerPlugins(m *machine) {
	w.logf("the node plugins of %s register", m.name)
	m.pluginDown = false
	fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) {
		node.Spec.Drivers = w.pluginsOf(m)
	})
}

func driverOf(workload string) string {
	if needsAttachment(workload) {
		return blockDriver
	}
	return filesDriver
}

// volumeOf returns the name of a pod's PersistentVolume.
func volumeOf(pod *v1.Pod) string {
	if claim := pod.Spec.Volumes[0].PersistentVolumeClaim; claim != nil {
		return strings.TrimPrefix(claim.ClaimName, claimTemplate+"-")
	}
	return workloadOf(pod)
}

// storeTestResults stores the passes of fence test for the classes of blockDriver, which all have the same settings. The
// detach has been tested with a disk, and the network fence with a share too.
func (w *world) storeTestResults() {
	results := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: classfence.ResultsConfigMap}}
	if !w.untested {
		results.Data = testResults(classfence.Passed)
	}
	w.api.Add(results)
}

// testResults has one outcome for each storage fence of blockDriver.
func testResults(outcome classfence.Outcome) map[string]string {
	class := &storagev1.StorageClass{Provisioner: blockDriver}
	result := `{"version":1,"outcome":"` + string(outcome) + `"`
	return map[string]string{
		classfence.ResultKey(class, classfence.Detach):             result + `}`,
		classfence.ResultKey(class, classfence.Network):            result + `}`,
		classfence.ResultKey(class, classfence.Network) + "-share": result + `,"sort":{"shared":true,"share":true}}`,
	}
}

// ensureClass adds a StorageClass unless it exists. A class of blockDriver has the world's detach fence.
func (w *world) ensureClass(name, driver string) {
	if fakeapi.Get[storagev1.StorageClass](w.api, "", name) != nil {
		return
	}

	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: driver}
	if w.detachFence && !w.undeclared && driver == blockDriver {
		class.Annotations = map[string]string{classfence.Annotation: string(classfence.Detach)}
	}
	w.api.Add(class)
}

// setClass gives the volume of a workload another StorageClass. By default, a class has the name of its driver.
func (w *world) setClass(workload, class string) {
	w.ensureClass(class, driverOf(workload))
	fakeapi.Edit(w.api, "", volumeOf(w.templateOf(workload)), func(pv *v1.PersistentVolume) { pv.Spec.StorageClassName = class })
}

// annotateClasses sets an annotation on the default StorageClasses, and on all others that exist.
func (w *world) annotateClasses(key, value string) {
	w.ensureClass(blockDriver, blockDriver)
	w.ensureClass(filesDriver, filesDriver)

	for _, class := range fakeapi.List[storagev1.StorageClass](w.api) {
		fakeapi.Edit(w.api, "", class.Name, func(class *storagev1.StorageClass) { metav1.SetMetaDataAnnotation(&class.ObjectMeta, key, value) })
	}
}
