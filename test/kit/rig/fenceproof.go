package rig

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// ha-sidecar uses a fence only once it has passed its test, which takes up to a minute. The rig has built the storage
// and the power devices itself, and so it stores the passes that the tests would give.

// storageCluster is the only storage system that the tests' volumes name.
const storageCluster = "one"

func (cfg Config) storesPasses() bool { return !cfg.Untested && !cfg.AcceptUntested }

// RequiresProof reports whether ha-sidecar uses a fence only after its test.
func (r *Rig) RequiresProof() bool { return !r.cfg.AcceptUntested }

// proofValues are the chart's values for Config.AcceptUntested.
func (r *Rig) proofValues() []string {
	if r.cfg.AcceptUntested {
		return []string{"failover.requireProof=false"}
	}
	return nil
}

// workingFence returns the storage fence that cuts a node off from the drivers' disks, or None if no fence is set.
func (r *Rig) workingFence() classfence.Kind {
	// With this flag, the simulated driver's unpublish revokes nothing.
	blocksAddresses := slices.Contains(r.cfg.DriverArgs, "--network-fence")
	if r.cfg.ClusterMode {
		blocksAddresses = blocksAddresses || !r.cfg.Lax
	}

	setsFence := func(value string) bool { return strings.HasPrefix(value, "failover.fence=") }
	hasFence := r.cfg.ClusterMode || r.cfg.Installed || slices.ContainsFunc(r.cfg.Values, setsFence)

	switch {
	case !hasFence:
		return classfence.None
	case blocksAddresses:
		return classfence.Network
	default:
		return classfence.Detach
	}
}

// proveVolumesWithoutClass stores the passes that count for the disks of NewVolume and NewSecondVolume.
func (r *Rig) proveVolumesWithoutClass(ctx context.Context) error {
	var errs []error
	for _, driver := range r.drivers() {
		errs = append(errs, r.proveWorkingFence(ctx, &storagev1.StorageClass{Provisioner: driver}))
	}
	return errors.Join(errs...)
}

func (r *Rig) proveWorkingFence(ctx context.Context, class *storagev1.StorageClass) error {
	kind := r.workingFence()
	if kind == classfence.None || !r.cfg.storesPasses() {
		return nil
	}

	namespace := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: SidecarNamespace}}
	if _, err := r.Client.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("creating namespace %s: %w", SidecarNamespace, err)
	}
	return StorePass(ctx, r.Client, SidecarNamespace, class, kind)
}

// StorePass stores a pass of fence test for the ReadWriteOnce disks of a class, which need not exist. A class without
// settings also stands for its driver's volumes that have no class. namespace is that of ha-sidecar.
func StorePass(ctx context.Context, client kubernetes.Interface, namespace string, class *storagev1.StorageClass, kind classfence.Kind) error {
	pass := classfence.Result{Outcome: classfence.Passed, Sort: &classfence.Sort{Backend: storageCluster}}
	return classfence.StoreResult(ctx, client.CoreV1().ConfigMaps(namespace), class, kind, pass)
}

// ProveFence stores a pass of fence test for a StorageClass, also with Config.Untested.
func (r *Rig) ProveFence(ctx context.Context, name string, kind classfence.Kind) error {
	return r.provePart(ctx, name, kind, nil)
}

// ProveFenceOf stores a pass for the volumes that are like one, which a ReadWriteMany volume needs.
func (r *Rig) ProveFenceOf(ctx context.Context, pv *v1.PersistentVolume, kind classfence.Kind) error {
	return r.provePart(ctx, pv.Spec.StorageClassName, kind, new(classfence.SortOf(pv)))
}

func (r *Rig) provePart(ctx context.Context, name string, kind classfence.Kind, sort *classfence.Sort) error {
	class, err := r.Client.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading StorageClass %s: %w", name, err)
	}
	return classfence.StoreResult(ctx, r.Client.CoreV1().ConfigMaps(SidecarNamespace), class, kind, classfence.Result{Outcome: classfence.Passed, Sort: sort})
}

// proveOwnDevices stores a pass for each of the rig's own entries. Any other entry of a test has no pass.
func (r *Rig) proveOwnDevices(ctx context.Context) error {
	switch {
	case !r.cfg.storesPasses():
		return nil
	case r.cfg.Real:
		return r.ProveDevices(ctx, r.IPMIDevices()...)
	default:
		return r.ProveDevices(ctx, r.Devices()...)
	}
}

// ProveDevices stores a pass of power test for entries that each name their node, also with Config.Untested. The keys
// and values are in format version 1 of the ConfigMap, which every release must read.
func (r *Rig) ProveDevices(ctx context.Context, devices ...Device) error {
	passes := map[string]string{}
	for _, device := range devices {
		node, err := r.Client.CoreV1().Nodes().Get(ctx, device.Node, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("reading Node %s: %w", device.Node, err)
		}

		target := []string{node.Name, device.Agent}
		for _, name := range []string{"ip", "ipport", "systems_uri"} {
			if value := device.Parameters[name]; value != "" {
				target = append(target, name+"="+strings.ToLower(value))
			}
		}

		machine := digest(node.Spec.ProviderID, strings.ToLower(node.Status.NodeInfo.SystemUUID))
		passes[node.Name+"_"+digest(target...)] = fmt.Sprintf(`{"node":%q,"outcome":"Passed","time":%q,"machine":%q}`,
			node.Name, metav1.Now().UTC().Format("2006-01-02T15:04:05Z"), machine)
	}

	if err := r.applyNamespace(ctx); err != nil {
		return err
	}

	configMaps := r.Client.CoreV1().ConfigMaps(SidecarNamespace)
	_, err := configMaps.Create(ctx, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: powerproof.ConfigMapName}, Data: passes}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		patch, _ := json.Marshal(map[string]any{"data": passes}) // it has only strings
		_, err = configMaps.Patch(ctx, powerproof.ConfigMapName, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil {
		return fmt.Errorf("storing the passes of the power devices: %w", err)
	}
	return nil
}

func digest(lines ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
	return fmt.Sprintf("%x", sum[:8])
}
