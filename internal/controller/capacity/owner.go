package capacity

import (
	"context"
	"fmt"
	"hash/fnv"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// These names are external-provisioner's, so that either program can manage the other's objects.
const (
	// LabelDriver is the name of the driver.
	LabelDriver = "csi.storage.k8s.io/drivername"
	// LabelManagedBy identifies the controller: ManagedByCentral, or ManagedBy(node) with --node-deployment.
	LabelManagedBy = "csi.storage.k8s.io/managed-by"
	// ManagedByCentral identifies a controller for the whole cluster.
	ManagedByCentral = "external-provisioner"

	namePrefix = "csisc-"
)

// ManagedBy returns the value of LabelManagedBy for a node's controller: ManagedByCentral, a dash and the node
// name. If that is too long for a label, the prefix is shortened and hashed. If it is still too long, a hash
// of the whole replaces the node name.
func ManagedBy(node string) string {
	const hashLength = 8
	full := ManagedByCentral + "-" + node
	if len(full) <= content.LabelValueMaxLength {
		return full
	}

	keep := content.LabelValueMaxLength - len(node) - hashLength - 2
	if keep <= 0 {
		return ManagedByCentral + "-" + shortHash(full)
	}
	return ManagedByCentral[:keep] + "-" + shortHash(ManagedByCentral) + "-" + node
}

// shortHash is FNV-1a of 32 bits, in eight digits.
func shortHash(s string) string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s)) // it never fails
	return fmt.Sprintf("%08x", h.Sum32())
}

// ourLabels identify the objects that this controller manages. Both labels are needed: with only one, it would
// delete the objects of another driver, or of this driver on another node.
func (cfg *Config) ourLabels() labels.Set {
	return labels.Set{LabelDriver: cfg.DriverName, LabelManagedBy: cfg.ManagedBy}
}

func (cfg *Config) isOurs(obj *storagev1.CSIStorageCapacity) bool {
	return obj.Namespace == cfg.Namespace && labels.SelectorFromSet(cfg.ourLabels()).Matches(labels.Set(obj.Labels))
}

// FindOwner returns the owner for --capacity-ownerref-level: 0 is this pod, 1 its controller (such as a
// StatefulSet or ReplicaSet), 2 that object's controller (such as a Deployment), and so on. A negative level
// returns nil. It needs get on pods and, above level 1, on the intermediate objects.
func FindOwner(ctx context.Context, client kubernetes.Interface, namespace, pod string, level int) (*metav1.OwnerReference, error) {
	if level < 0 {
		return nil, nil
	}

	object, err := client.CoreV1().Pods(namespace).Get(ctx, pod, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("getting pod %s/%s to find the owner of CSIStorageCapacity objects: %w", namespace, pod, err)
	}

	owner := &metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: object.Name, UID: object.UID}
	for at := 1; at <= level; at++ {
		var controller *metav1.OwnerReference
		if at == 1 {
			controller = metav1.GetControllerOf(object)
		} else {
			controller, err = controllerOf(ctx, client, namespace, owner)
			if err != nil {
				return nil, err
			}
		}

		if controller == nil {
			return nil, fmt.Errorf("nothing controls %s %s/%s, so CSIStorageCapacity objects have no owner at level %d above pod %s: set --capacity-ownerref-level to %d at most", owner.Kind, namespace, owner.Name, level, pod, at-1)
		}
		owner = &metav1.OwnerReference{APIVersion: controller.APIVersion, Kind: controller.Kind, Name: controller.Name, UID: controller.UID}
	}
	return owner, nil
}

// controllerOf returns the controller of an object, or nil.
func controllerOf(ctx context.Context, client kubernetes.Interface, namespace string, ref *metav1.OwnerReference) (*metav1.OwnerReference, error) {
	var object metav1.Object
	var err error
	apps := client.AppsV1()
	switch ref.APIVersion + "/" + ref.Kind {
	case "apps/v1/ReplicaSet":
		object, err = apps.ReplicaSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case "apps/v1/Deployment":
		object, err = apps.Deployments(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case "apps/v1/StatefulSet":
		object, err = apps.StatefulSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case "apps/v1/DaemonSet":
		object, err = apps.DaemonSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	default:
		return nil, fmt.Errorf("cannot find the controller of kind %s of %s: set --capacity-ownerref-level so that %s is the owner of CSIStorageCapacity objects", ref.Kind, ref.APIVersion, ref.Name)
	}

	if err != nil {
		return nil, fmt.Errorf("getting %s %s/%s to find the owner of CSIStorageCapacity objects: %w", ref.Kind, namespace, ref.Name, err)
	}
	if object.GetUID() != ref.UID {
		return nil, fmt.Errorf("%s %s/%s was recreated and no longer owns the pod", ref.Kind, namespace, ref.Name)
	}

	return metav1.GetControllerOf(object), nil
}

// awaitOwner retries Config.AwaitOwner. It returns false if ctx ends first.
func (c *Controller) awaitOwner(ctx context.Context) bool {
	if c.cfg.AwaitOwner == nil {
		return true
	}

	lastReported := ""
	for {
		owner, err := c.cfg.AwaitOwner(ctx)
		if err == nil {
			c.cfg.Owner = owner
			if lastReported != "" {
				c.cfg.Report(nil)
			}
			return true
		}

		if err.Error() != lastReported {
			lastReported = err.Error()
			klog.FromContext(ctx).Error(err, "Cannot publish storage capacity")
			c.cfg.Report(err)
		}

		if !runner.Sleep(ctx, c.cfg.Clock, c.access.max) {
			return false
		}
	}
}
