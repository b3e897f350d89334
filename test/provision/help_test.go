package provision

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// waitForFirstConsumer sets the binding mode of a class.
func waitForFirstConsumer(c *storagev1.StorageClass) {
	c.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
}

// withParameters sets parameters of a class.
func withParameters(parameters map[string]string) func(*storagev1.StorageClass) {
	return func(c *storagev1.StorageClass) { c.Parameters = parameters }
}

// withSize sets the size of a claim.
func withSize(size string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) {
		c.Spec.Resources.Requests = storage(size)
	}
}

func storage(size string) v1.ResourceList {
	return v1.ResourceList{v1.ResourceStorage: resource.MustParse(size)}
}

// delayedClaim creates a claim with its own WaitForFirstConsumer class. The test can then inject faults for the
// claim's UID before it calls selectNode.
func (s *scenario) delayedClaim(suffix string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	name := s.name + suffix + "-held"
	_, err := s.NewClass(s.ctx, name, func(c *storagev1.StorageClass) {
		waitForFirstConsumer(c)
		c.ReclaimPolicy = s.policy
	})
	s.must(err)
	return s.createClaim(suffix, append([]func(*v1.PersistentVolumeClaim){func(c *v1.PersistentVolumeClaim) {
		c.Spec.StorageClassName = &name
	}}, change...)...)
}

// selectNode selects a node for the claim, as the scheduler would.
func (s *scenario) selectNode(claim *v1.PersistentVolumeClaim, node string) {
	s.t.Helper()
	s.patchClaim(claim, map[string]any{"metadata": map[string]any{"annotations": map[string]any{provisioner.AnnotationSelectedNode: node}}})
}

func (s *scenario) patchClaim(claim *v1.PersistentVolumeClaim, change map[string]any) {
	s.t.Helper()
	patch, err := json.Marshal(change)
	s.must(err)
	_, err = s.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(s.ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	s.must(err)
}

func (s *scenario) patchPV(name string, kind types.PatchType, patch string) {
	s.t.Helper()
	_, err := s.Client.CoreV1().PersistentVolumes().Patch(s.ctx, name, kind, []byte(patch), metav1.PatchOptions{})
	s.must(err)
}

// attach attaches the volume to a node in its zone, using a VolumeAttachment named after the scenario.
func (s *scenario) attach(pv *v1.PersistentVolume) {
	s.t.Helper()
	_, err := s.Client.StorageV1().VolumeAttachments().Create(s.ctx, rig.VolumeAttachment(s.name, pv.Name, nodeIn(zoneOf(pv))), metav1.CreateOptions{})
	s.must(err)
	s.await("it is attached", func() bool { va := s.AttachmentNamed(s.name); return va != nil && va.Status.Attached })
}

// detach deletes that VolumeAttachment and does not wait.
func (s *scenario) detach() {
	s.t.Helper()
	s.must(s.Client.StorageV1().VolumeAttachments().Delete(s.ctx, s.name, metav1.DeleteOptions{}))
}

func (s *scenario) deletePV(name string) {
	s.t.Helper()
	if err := s.Client.CoreV1().PersistentVolumes().Delete(s.ctx, name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
		s.must(err)
	}
}

// awaitReleased waits until the claim's PersistentVolume is Released.
func (s *scenario) awaitReleased(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.await("the PersistentVolume is Released", func() bool {
		pv := s.pv(pvName(claim))
		return pv != nil && pv.Status.Phase == v1.VolumeReleased
	})
}

// awaitClaimGone waits until the claim itself is gone.
func (s *scenario) awaitClaimGone(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.await("the claim is gone", func() bool {
		now := s.Claim(claim.Namespace, claim.Name)
		return now == nil || now.UID != claim.UID
	})
}

// injected is an active driver fault.
type injected struct {
	*scenario
	id string
}

func (s *scenario) inject(f simctl.Fault) *injected {
	s.t.Helper()
	id, err := s.Driver.Inject(s.ctx, f)
	s.must(err)
	return &injected{scenario: s, id: id}
}

// failCreate injects a fault into the claim's CreateVolume calls.
func (s *scenario) failCreate(claim *v1.PersistentVolumeClaim, f simctl.Fault) *injected {
	s.t.Helper()
	f.Method, f.Volume = "CreateVolume", pvName(claim)
	return s.inject(f)
}

// awaitHits waits until the fault has triggered n times.
func (f *injected) awaitHits(n int) {
	f.t.Helper()
	_, err := f.Driver.AwaitHits(f.ctx, f.id, n)
	f.must(err)
}

func (f *injected) clear() {
	f.t.Helper()
	f.must(f.Driver.Clear(f.ctx, f.id))
}

// request has the fields of a CreateVolumeRequest that the tests check.
type request struct {
	CapacityRange             struct{ RequiredBytes, LimitBytes string }
	Parameters                map[string]string
	MutableParameters         map[string]string
	AccessibilityRequirements struct {
		Requisite, Preferred []struct{ Segments map[string]string }
	}
	VolumeContentSource json.RawMessage
	VolumeCapabilities  []struct {
		Mount struct {
			FsType     string
			MountFlags []string
		}
		AccessMode struct{ Mode string }
	}
}

func (s *scenario) request(call simctl.Call) (r request) {
	s.t.Helper()
	s.must(json.Unmarshal(call.Request, &r))
	return r
}

// wantSameRequests checks that all CreateVolume requests for the claim are identical, and returns their
// number.
func (s *scenario) wantSameRequests(claim *v1.PersistentVolumeClaim) int {
	s.t.Helper()
	calls := s.calls("CreateVolume", claim)
	for _, c := range calls {
		if c.Digest != calls[0].Digest {
			s.t.Errorf("a replay asks for something else:\n%s\n%s", calls[0].Request, c.Request)
		}
	}
	return len(calls)
}

func (s *scenario) wantNoCall(method string, claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	if calls := s.calls(method, claim); len(calls) > 0 {
		s.t.Errorf("%s was called %d times for claim %s", method, len(calls), claim.Name)
	}
}

func (s *scenario) wantOneCall(method string, claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	if calls := s.calls(method, claim); len(calls) != 1 {
		s.t.Errorf("%s was called %d times for claim %s, want once", method, len(calls), claim.Name)
	}
}

// deleteVolume deletes a volume at the driver, as an administrator does.
func (s *scenario) deleteVolume(id string) {
	s.t.Helper()
	s.must(s.CallDriver(func(c csi.ControllerClient) error {
		_, err := c.DeleteVolume(s.ctx, &csi.DeleteVolumeRequest{VolumeId: id})
		return err
	}))
}

// createSecret creates a Secret that contains the canary and returns the class parameters that refer to it.
func (s *scenario) createSecret(name string) map[string]string {
	s.t.Helper()
	_, err := s.Client.CoreV1().Secrets(rig.Namespace).Create(s.ctx, &v1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: map[string]string{"password": canary},
	}, metav1.CreateOptions{})
	s.must(err)
	return map[string]string{
		"csi.storage.k8s.io/provisioner-secret-name": name, "csi.storage.k8s.io/provisioner-secret-namespace": rig.Namespace,
	}
}

// zoneOf formats the node affinity of a PersistentVolume.
func zoneOf(pv *v1.PersistentVolume) string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}
	var zones []string
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			zones = append(zones, fmt.Sprint(e.Key, e.Operator, strings.Join(e.Values, ",")))
		}
	}
	slices.Sort(zones)
	return strings.Join(zones, " ")
}

// inZone returns the result of zoneOf for a volume in that zone.
func inZone(zone string) string { return "example.com/zoneIn" + zone }

// createPod creates a pod that writes to the claim's volume.
func (s *scenario) createPod(claim *v1.PersistentVolumeClaim, change func(*v1.PodSpec)) *v1.Pod {
	s.t.Helper()
	template, err := rig.WriterPod(claim.Name, "")
	s.must(err)
	change(&template.Spec)
	pod, err := s.Client.CoreV1().Pods(claim.Namespace).Create(s.ctx, &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: claim.Name, Labels: template.Labels}, Spec: template.Spec,
	}, metav1.CreateOptions{})
	s.must(err)
	return pod
}

func (s *scenario) deletePod(pod *v1.Pod) {
	s.t.Helper()
	s.must(s.Client.CoreV1().Pods(pod.Namespace).Delete(s.ctx, pod.Name, metav1.DeleteOptions{}))
}

func (s *scenario) createAttributesClass() {
	s.t.Helper()
	_, err := s.Client.StorageV1().VolumeAttributesClasses().Create(s.ctx, &storagev1.VolumeAttributesClass{
		ObjectMeta: metav1.ObjectMeta{Name: s.name}, DriverName: rig.Driver, Parameters: map[string]string{"iops": "100"},
	}, metav1.CreateOptions{})
	s.must(err)
}
