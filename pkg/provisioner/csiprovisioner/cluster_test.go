package csiprovisioner

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	dynamicfake "k8s.io/client-go/dynamic/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const retryMax = 5 * time.Minute

// cluster is a fixture with the real controller, topology and data sources, in a synctest bubble.
type cluster struct {
	*fixture
	stop func()
}

// newCluster starts a cluster. sources are the objects of the dynamic client.
func newCluster(t *testing.T, caps Capabilities, sources []runtime.Object, objects ...runtime.Object) *cluster {
	t.Helper()
	c := &cluster{fixture: newFixture(t, nil, objects...)}
	c.caps = caps
	yes := func() bool { return caps.CreateDelete }
	client := dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), map[schema.GroupVersionResource]string{}, sources...)
	resolver, err := source.New(source.Config{Dynamic: client, CanSnapshot: yes, CanClone: yes})
	if err != nil {
		t.Fatal(err)
	}
	c.cfg.Sources = resolver
	c.start()
	t.Cleanup(func() { c.stop() })
	return c
}

// start runs a process. The journal, the driver and the API server outlive it.
func (c *cluster) start() {
	c.t.Helper()
	shared := fakeapi.NewInformers(c.client)
	places, err := topology.New(topology.Config{
		DriverName: c.cfg.DriverName, Immediate: true, Nodes: shared.Core().V1().Nodes().Lister(), CSINodes: shared.Storage().V1().CSINodes().Lister(),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.cfg.Topology = places
	c.cfg.Classes = shared.Storage().V1().StorageClasses().Lister()
	if c.p, err = New(c.cfg); err != nil {
		c.t.Fatal(err)
	}
	ctrl := provisioner.NewProvisionController(c.client, 0, c.cfg.DriverName, c.p, "", true, 0, provisioner.WithInformerFactory(shared),
		provisioner.WithEventRecorder(c.events), provisioner.WithoutRetryLimit(), provisioner.WithRetryInterval(time.Second, retryMax),
		provisioner.WithAdditionalNames(c.p.AdditionalNames()...), provisioner.WithTranslation(c.p.CSIVolume),
		provisioner.WithSynced(shared.Core().V1().Nodes().Informer().HasSynced, shared.Storage().V1().CSINodes().Informer().HasSynced))
	stop, ended := make(chan struct{}), make(chan struct{})
	shared.Start(stop)
	go func() {
		defer close(ended)
		time.Sleep(time.Millisecond) // lets the test script the driver first
		ctrl.Run(stop)
	}()
	c.stop = sync.OnceFunc(func() {
		close(stop)
		<-ended
		shared.Shutdown()
	})
}

// advance lets time pass, and returns the new events.
func (c *cluster) advance(d time.Duration) (events []string) {
	c.t.Helper()
	synctest.Sleep(d)
	for {
		select {
		case e := <-c.events.Events:
			if strings.Contains(e, canary) {
				c.t.Errorf("an event leaks a secret: %s", e)
			}
			events = append(events, e)
		default:
			return events
		}
	}
}

func untyped(apiVersion, kind, namespace, name, uid string, fields map[string]any) *unstructured.Unstructured {
	metadata := map[string]any{"name": name, "uid": uid}
	if namespace != "" {
		metadata["namespace"] = namespace
	}
	object := map[string]any{"apiVersion": apiVersion, "kind": kind, "metadata": metadata}
	maps.Copy(object, fields)
	return &unstructured.Unstructured{Object: object}
}

const snapshots = "snapshot.storage.k8s.io/v1"

// snapshotOf is the VolumeSnapshot ns/snap and its content.
func snapshotOf(driver string, status map[string]any, ref map[string]any) []runtime.Object {
	all := map[string]any{"boundVolumeSnapshotContentName": "content", "readyToUse": true, "restoreSize": "1Gi"}
	maps.Copy(all, status)
	back := map[string]any{"namespace": "ns", "name": "snap", "uid": "snap-uid"}
	maps.Copy(back, ref)
	return []runtime.Object{
		untyped(snapshots, "VolumeSnapshot", "ns", "snap", "snap-uid", map[string]any{"status": all}),
		untyped(snapshots, "VolumeSnapshotContent", "", "content", "content-uid", map[string]any{
			"spec":   map[string]any{"driver": driver, "volumeSnapshotRef": back, "sourceVolumeMode": "Filesystem"},
			"status": map[string]any{"snapshotHandle": "sid"},
		}),
	}
}

func claimToClone(phase, size string) runtime.Object {
	return untyped("v1", "PersistentVolumeClaim", "ns", "src", "src-uid", map[string]any{
		"spec":   map[string]any{"storageClassName": "fast", "volumeName": "pv-src", "resources": map[string]any{"requests": map[string]any{"storage": size}}},
		"status": map[string]any{"phase": phase},
	})
}

func volumeToClone(driver, uid string) runtime.Object {
	return untyped("v1", "PersistentVolume", "", "pv-src", "pv-uid", map[string]any{
		"spec": map[string]any{
			"csi": map[string]any{"driver": driver, "volumeHandle": "vid"}, "claimRef": map[string]any{"namespace": "ns", "name": "src", "uid": uid},
		},
		"status": map[string]any{"phase": "Bound"},
	})
}

// terminating marks the first object as being deleted.
func terminating(objects ...runtime.Object) []runtime.Object {
	if u, ok := objects[0].(*unstructured.Unstructured); ok {
		now := metav1.Now()
		u.SetDeletionTimestamp(&now)
		u.SetFinalizers([]string{"example.com/hold"})
	}
	return objects
}

// without removes a field from the last object.
func without(objects []runtime.Object, field ...string) []runtime.Object {
	if u, ok := objects[len(objects)-1].(*unstructured.Unstructured); ok {
		unstructured.RemoveNestedField(u.Object, field...)
	}
	return objects
}

func from(group, kind, name string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) {
		c.Spec.DataSource = &v1.TypedLocalObjectReference{APIGroup: &group, Kind: kind, Name: name}
	}
}

func selected(node string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) { c.Annotations[provisioner.AnnotationSelectedNode] = node }
}

func node(name string, labels map[string]string) *v1.Node {
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
}

func csiNode(name string, keys ...string) *storagev1.CSINode {
	return &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSINodeSpec{
		Drivers: []storagev1.CSINodeDriver{{Name: testDriver, NodeID: name, TopologyKeys: keys}},
	}}
}

func allowing(key string, values ...string) func(*storagev1.StorageClass) {
	return func(c *storagev1.StorageClass) {
		c.AllowedTopologies = append(c.AllowedTopologies, v1.TopologySelectorTerm{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: key, Values: values}}})
	}
}

// pv returns the only PersistentVolume, or nil.
func (c *cluster) pv() *v1.PersistentVolume {
	c.t.Helper()
	list, err := c.client.CoreV1().PersistentVolumes().List(c.t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) > 1 {
		c.t.Fatalf("%v, %v", list.Items, err)
	}
	if len(list.Items) == 0 {
		return nil
	}
	return &list.Items[0]
}

func (c *cluster) deleteClaim() { fakeapi.Delete[v1.PersistentVolumeClaim](c.client, "ns", "data") }

// script makes CreateVolume create the volume but fail with each code in turn, and then succeed.
func (c *cluster) script(fail ...codes.Code) {
	c.driver.setCreate(func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		reply := c.driver.make(req)
		if len(fail) == 0 {
			return reply, nil
		}
		code := fail[0]
		fail = fail[1:]
		return nil, answered(code)
	})
}

// createAndFail makes the driver create each volume but return an error.
func (c *cluster) createAndFail(code codes.Code) {
	c.driver.setCreate(func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		c.driver.make(req)
		return nil, answered(code)
	})
}

func (c *cluster) selectNode(name string) { fakeapi.Edit(c.client, "ns", "data", selected(name)) }

func (c *cluster) selectedNode() string {
	return provisioner.SelectedNode(fakeapi.Get[v1.PersistentVolumeClaim](c.client, "ns", "data"))
}

func (c *cluster) replaceClass(parameters map[string]string) {
	fakeapi.Delete[storagev1.StorageClass](c.client, "", "fast")
	c.client.Add(class(parameters, func(c *storagev1.StorageClass) { c.UID = types.UID(fmt.Sprint("class of ", parameters)) }))
}

func (c *cluster) setReleased(pv *v1.PersistentVolume) {
	fakeapi.Edit(c.client, "", pv.Name, func(pv *v1.PersistentVolume) { pv.Status.Phase = v1.VolumeReleased })
}
