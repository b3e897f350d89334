package snapshotter_test

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	annotationRequest = "ha-sidecar.io/snapshot-request"
	password          = "open-sesame"
)

// object is JSON: an object of the API, or a merge patch for one.
type object = map[string]any

// kind has the names of external-snapshotter, spelled out again so that the tests check them.
type kind struct {
	api                                   schema.GroupVersion
	grouped                               bool
	owner, prefix, namePrefix, pollSecret string
	finalizer, beingCreated, beingDeleted string
	classField, ownerField, handleField   string
	volumes                               []string
}

var singles = kind{
	api: schema.GroupVersion{Group: "snapshot.storage.k8s.io", Version: "v1"}, owner: "VolumeSnapshot",
	prefix: "snapshot.storage.kubernetes.io/", namePrefix: "snapshot", pollSecret: "csi.storage.k8s.io/snapshotter-list-secret",
	finalizer:    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection",
	beingCreated: "snapshot.storage.kubernetes.io/volumesnapshot-being-created",
	beingDeleted: "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted",
	classField:   "volumeSnapshotClassName", ownerField: "volumeSnapshotRef", handleField: "snapshotHandle", volumes: []string{"v1"},
}

var groups = kind{
	api: schema.GroupVersion{Group: "groupsnapshot.storage.k8s.io", Version: "v1"}, grouped: true, owner: "VolumeGroupSnapshot",
	prefix: "groupsnapshot.storage.kubernetes.io/", namePrefix: "group", pollSecret: "csi.storage.k8s.io/group-snapshotter-get-secret",
	finalizer:    "groupsnapshot.storage.kubernetes.io/volumegroupsnapshotcontent-bound-protection",
	beingCreated: "groupsnapshot.storage.kubernetes.io/volumegroupsnapshot-being-created",
	beingDeleted: "groupsnapshot.storage.kubernetes.io/volumegroupsnapshot-being-deleted",
	classField:   "volumeGroupSnapshotClassName", ownerField: "volumeGroupSnapshotRef", handleField: "volumeGroupSnapshotHandle", volumes: []string{"v1", "v2"},
}

func (k kind) resource(suffix string) string { return strings.ToLower(k.owner) + suffix }

// spell replaces KIND as the tokens of a template have it.
func (k kind) spell(template string) string {
	return strings.ReplaceAll(template, "KIND", k.resource(""))
}

// name and id are those of the snapshot of a content.
func (k kind) name(content string) string { return k.namePrefix + "-uid-" + content }
func (k kind) id(content string) string   { return "id-" + k.name(content) }

func (k kind) members(content string) (ids []string) {
	if !k.grouped {
		return nil
	}
	for _, v := range k.volumes {
		ids = append(ids, memberID(k.id(content), v))
	}
	return ids
}

func metadata(field string, value any) object { return object{"metadata": object{field: value}} }
func annotation(key string, value any) object { return metadata("annotations", object{key: value}) }
func spec(field string, value any) object     { return object{"spec": object{field: value}} }
func finalizers(names ...string) object       { return metadata("finalizers", names) }

var retain = spec("deletionPolicy", "Retain")

func (k kind) unbound() object { return spec(k.ownerField, object{"uid": nil}) }

// recorded is the status of a content whose snapshot was created now.
func (k kind) recorded(content string, ready bool) object {
	status := object{k.handleField: k.id(content), "readyToUse": ready, "creationTime": time.Now().UnixNano()}
	if k.grouped {
		var members []object
		for i, id := range k.members(content) {
			members = append(members, object{"volumeHandle": k.volumes[i], "snapshotHandle": id})
		}
		status["creationTime"], status["volumeSnapshotInfoList"] = metav1.Now(), members
	}
	return object{"status": status}
}

// imported makes a content a pre-provisioned one for the snapshot of a content.
func (k kind) imported(content string) object {
	if k.grouped {
		return spec("source", object{"volumeHandles": nil, "groupSnapshotHandles": object{k.handleField: k.id(content), "volumeSnapshotHandles": k.members(content)}})
	}
	return spec("source", object{"volumeHandle": nil, k.handleField: k.id(content)})
}

func (f fixture) client(suffix string) dynamic.NamespaceableResourceInterface {
	return f.user.Resource(f.kind.api.WithResource(f.resource(suffix)))
}

func (f fixture) create(client dynamic.ResourceInterface, suffix, name string, parts ...object) {
	doc := encode(object{"apiVersion": f.kind.api.String(), "kind": f.owner + suffix, "metadata": object{"name": name}})
	var err error
	for _, part := range parts {
		doc, err = jsonpatch.MergePatch(doc, encode(part))
		f.ok(err)
	}
	u := &unstructured.Unstructured{}
	f.ok(u.UnmarshalJSON(doc))
	_, err = client.Create(f.t.Context(), u, metav1.CreateOptions{})
	f.ok(err)
}

// add creates a dynamic content as it is once snapshot-controller has added its finalizer, with these changes.
func (f fixture) add(name string, changes ...object) {
	source := object{"volumeHandle": f.volumes[0]}
	if f.grouped {
		source = object{"volumeHandles": f.volumes}
	}
	f.create(f.client("contents"), "Content", name, append([]object{
		finalizers(f.finalizer), annotation(f.prefix+"deletion-secret-name", "secret"), annotation(f.prefix+"deletion-secret-namespace", "ns"),
		{"spec": object{
			"driver": driverName, "deletionPolicy": "Delete", "source": source, f.classField: "class",
			f.ownerField: object{"namespace": "ns", "name": "owner-" + name, "uid": "uid-" + name},
		}},
	}, changes...)...)
}

// store puts the snapshot of a content on the storage.
func (f fixture) store(content string) {
	_, err := f.storage.take(call{name: f.name(content), volumes: f.volumes, parameters: map[string]string{"tier": "cold"}})
	f.ok(err)
}

// addReady creates a finished content and its snapshot.
func (f fixture) addReady(name string, changes ...object) {
	f.store(name)
	f.add(name, append([]object{f.recorded(name, true)}, changes...)...)
}

func (f fixture) addOwner(content, uid string) {
	f.create(f.client("s").Namespace("ns"), "", "owner-"+content, metadata("uid", uid))
}

func (f fixture) addClass(name string, parameters object, changes ...object) {
	f.create(f.client("classes"), "Class", name, append([]object{{"driver": driverName, "parameters": parameters}}, changes...)...)
}

func (w *world) addSecret(name string) {
	w.api.Add(&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Data: map[string][]byte{name: []byte(password)}})
}

func (w *world) deleteSecret() { fakeapi.Delete[v1.Secret](w.api, "ns", "secret") }

func (f fixture) deleteClass() {
	f.ok(f.client("classes").Delete(f.t.Context(), "class", metav1.DeleteOptions{}))
}

func (f fixture) deleteOwner(content string) {
	f.ok(f.client("s").Namespace("ns").Delete(f.t.Context(), "owner-"+content, metav1.DeleteOptions{}))
}

// patch changes a content, if it exists.
func (f fixture) patch(name string, change object) {
	var subresources []string
	if change["status"] != nil {
		subresources = []string{"status"}
	}
	if _, err := f.client("contents").Patch(f.t.Context(), name, types.MergePatchType, encode(change), metav1.PatchOptions{}, subresources...); !apierrors.IsNotFound(err) {
		f.ok(err)
	}
}

func (f fixture) delete(name string) {
	f.ok(f.client("contents").Delete(f.t.Context(), name, metav1.DeleteOptions{}))
}

// release does what snapshot-controller does when the owner of a content is deleted under policy Delete.
func (f fixture) release(name string) {
	f.patch(name, annotation(f.beingDeleted, "yes"))
	f.delete(name)
}

// releaseFrom is release by a snapshot-controller whose cache has these annotations: it replaces all of them.
func (f fixture) releaseFrom(name string, cached map[string]string) {
	cached = maps.Clone(cached)
	cached[f.beingDeleted] = "yes"
	replace := encode([]object{{"op": "replace", "path": "/metadata/annotations", "value": cached}})
	_, err := f.client("contents").Patch(f.t.Context(), name, types.JSONPatchType, replace, metav1.PatchOptions{})
	f.ok(err)
	f.delete(name)
}

// state is a content of either kind.
type state struct {
	Metadata metav1.ObjectMeta
	Status   struct {
		SnapshotHandle, VolumeGroupSnapshotHandle string
		ReadyToUse                                bool
		CreationTime                              any
		RestoreSize                               int64
		Error                                     struct{ Message string }
		VolumeSnapshotInfoList                    []object
	}
	exists bool
	handle string
	// requested: it has one of the two annotations of an uncertain call.
	requested bool
}

func (f fixture) get(name string) (c state) {
	u, err := f.client("contents").Get(f.t.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return c
	}
	f.ok(json.Unmarshal(encode(u), &c))
	c.handle, _, _ = unstructured.NestedString(u.Object, "status", f.handleField)
	c.exists, c.requested = true, c.Metadata.Annotations[f.beingCreated]+c.Metadata.Annotations[annotationRequest] != ""
	return c
}

// selecting applies label selectors, which fakeapi ignores. shown has the objects that each selector has let pass.
type selecting struct {
	dynamic.Interface
	shown *sync.Map
}

func (s selecting) Resource(resource schema.GroupVersionResource) dynamic.NamespaceableResourceInterface {
	return selectingResource{s.Interface.Resource(resource), s.shown}
}

type selectingResource struct {
	dynamic.NamespaceableResourceInterface
	shown *sync.Map
}

func (s selectingResource) selects(selector string, u *unstructured.Unstructured) (now, before bool) {
	parsed, err := labels.Parse(selector)
	now = err == nil && parsed.Matches(labels.Set(u.GetLabels()))
	previous, _ := s.shown.Swap(selector+string(u.GetUID()), now)
	return now, previous == true
}

func (s selectingResource) List(ctx context.Context, o metav1.ListOptions) (*unstructured.UnstructuredList, error) {
	list, err := s.NamespaceableResourceInterface.List(ctx, o)
	if err == nil {
		list.Items = slices.DeleteFunc(list.Items, func(u unstructured.Unstructured) bool {
			now, _ := s.selects(o.LabelSelector, &u)
			return !now
		})
	}
	return list, err
}

func (s selectingResource) Watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	all, err := s.NamespaceableResourceInterface.Watch(ctx, o)
	if err != nil {
		return nil, err
	}
	return watch.Filter(all, func(e watch.Event) (watch.Event, bool) {
		u, ok := e.Object.(*unstructured.Unstructured)
		if !ok {
			return e, false
		}
		now, before := s.selects(o.LabelSelector, u)
		if !now {
			e.Type = watch.Deleted
		}
		return e, now || before
	}), nil
}
