package networkfence

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// annotationMachineOff on the ConfigMap lists deleted Nodes whose machines the operator declares off or
// rebooted. It is not on a Node, because the kubelet of a new Node could then lift another machine's fence.
const annotationMachineOff = "ha-sidecar.io/machine-off"

// storedFence is a value of the ConfigMap: the fences of one Node object, whose UID is the key.
type storedFence struct {
	Node       string                `json:"node"`
	SystemUUID string                `json:"systemUUID,omitempty"`
	BootID     string                `json:"bootID,omitempty"`
	Fences     []volume.NetworkFence `json:"fences"`
	// Clean is true once the mounts of a deleted Node are known to be gone.
	Clean bool `json:"clean,omitempty"`
}

// rebooted reports whether node is the fenced machine in a later boot. The name must match too, because cloned
// machines share a UUID and a kubelet can report any.
func (s storedFence) rebooted(node *v1.Node) bool {
	info := node.Status.NodeInfo
	sameMachine := s.Node == node.Name && s.SystemUUID == info.SystemUUID
	laterBoot := info.BootID != "" && s.BootID != "" && info.BootID != s.BootID
	return sameMachine && laterBoot
}

// storedFences is the content of the ConfigMap.
type storedFences map[types.UID]storedFence

// add records fences that apply to the node's present boot.
func (s storedFences) add(node *v1.Node, fences []volume.NetworkFence) {
	info := node.Status.NodeInfo
	s[node.UID] = storedFence{Node: node.Name, SystemUUID: info.SystemUUID, BootID: info.BootID, Fences: union(s[node.UID].Fences, fences)}
}

func (s storedFences) markClean(uid types.UID) {
	if fence, ok := s[uid]; ok {
		fence.Clean = true
		s[uid] = fence
	}
}

// uids returns the keys sorted, so that messages do not change between retries.
func (s storedFences) uids() []types.UID { return slices.Sorted(maps.Keys(s)) }

func union(a, b []volume.NetworkFence) []volume.NetworkFence {
	rec := volume.NetworkFenceRecord{Fences: slices.Clone(a)}
	for _, fence := range b {
		if !rec.Has(fence) {
			rec.Fences = append(rec.Fences, fence)
		}
	}
	return rec.Fences
}

// store is the ConfigMap. Without a namespace or the permission to read it, it is empty, and fences last
// only as long as their Nodes.
type store struct {
	client          kubernetes.Interface
	namespace, name string
}

func newStore(cfg Config) store {
	return store{cfg.Client, cfg.Namespace, "ha-sidecar-fences-" + strings.ToLower(cfg.DriverName)}
}

// get reads the ConfigMap and its fences. If there is none, it returns an empty one without a resource version.
func (s store) get(ctx context.Context) (*v1.ConfigMap, storedFences, error) {
	cm := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: s.namespace, Name: s.name}}
	fences := storedFences{}
	if s.namespace == "" {
		return cm, fences, nil
	}

	found, err := s.client.CoreV1().ConfigMaps(s.namespace).Get(ctx, s.name, metav1.GetOptions{})
	if fenceaddress.Unavailable(err) {
		return cm, fences, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("reading ConfigMap %s/%s: %w", s.namespace, s.name, err)
	}

	for key, value := range found.Data {
		var fence storedFence
		if err := json.Unmarshal([]byte(value), &fence); err != nil {
			return nil, nil, fmt.Errorf("reading key %s of ConfigMap %s/%s: %w; correct or remove the key", key, s.namespace, s.name, err)
		}
		fences[types.UID(key)] = fence
	}
	return found, fences, nil
}

// update reads the fences, applies change, writes them if they differ, and returns them. After a conflict it calls change
// again.
func (s store) update(ctx context.Context, change func(storedFences, *metav1.ObjectMeta) error) (fences storedFences, err error) {
	err = retry.OnError(conflictBackoff, kube.IsRaced, func() (err error) {
		var before *v1.ConfigMap
		before, fences, err = s.get(ctx)
		if err != nil || s.namespace == "" {
			return err
		}

		cm := &v1.ConfigMap{ObjectMeta: *before.ObjectMeta.DeepCopy(), Data: map[string]string{}}
		if err := change(fences, &cm.ObjectMeta); err != nil {
			return err
		}

		for uid, fence := range fences {
			value, err := json.Marshal(fence)
			if err != nil {
				return fmt.Errorf("encoding the fence of node %s: %w", fence.Node, err)
			}
			cm.Data[string(uid)] = string(value)
		}

		if maps.Equal(cm.Data, before.Data) && maps.Equal(cm.Annotations, before.Annotations) {
			return nil
		}
		return kube.ConfigMap{Client: s.client.CoreV1().ConfigMaps(s.namespace), Namespace: s.namespace, Name: s.name}.Write(ctx, cm)
	})
	return fences, err
}

// remove forgets the fences of a Node.
func (s store) remove(ctx context.Context, uid types.UID) (storedFences, error) {
	return s.update(ctx, func(fences storedFences, _ *metav1.ObjectMeta) error {
		delete(fences, uid)
		return nil
	})
}

// remedy says how to lift the fence of a deleted Node.
func (s store) remedy(node string) string {
	if s.namespace == "" {
		return "Once its machine is off or has rebooted, allow the addresses at the storage"
	}
	return fmt.Sprintf("Once its machine is off or has rebooted, run: kubectl -n %s annotate configmap %s %s=%s", s.namespace, s.name, annotationMachineOff, node)
}
