package resizer

import (
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestExpansionWithoutTheNode(t *testing.T) {
	test(t, requested(1), func(f *fixture) {
		var grown []string
		f.cfg.Expanded = func(pv *v1.PersistentVolume) { grown = append(grown, pv.Spec.Capacity.Storage().String()) }
		f.start()
		f.request(2)
		f.advance(time.Hour)
		f.wantState(expanded(2))
		f.wantCalls("expand 2")
		f.wantEvents("Normal VolumeResizeSuccessful...2Gi")
		if f.writes() != 3 || !slices.Equal(grown, []string{"2Gi"}) {
			f.t.Errorf("%d writes, want 3; Expanded got %q", f.writes(), grown)
		}
	})
}

func TestExpansionIsHandedToTheKubelet(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.driver.set(behaviour{onNode: true})
		f.start()
		f.advance(time.Hour)
		f.wantState(handedOver(2))
		f.expandOnNode()
		f.advance(instant)
		f.wantState(state{Request: 2, Capacity: 2, Allocated: 2, Volume: 2})
		f.wantCalls("expand 2")
		f.wantEvents("Normal FileSystemResizeRequired")
	})
}

// The rows include what external-resizer leaves behind at each of its steps.
func TestExpansionResumes(t *testing.T) {
	// at is a claim with a capacity of 1 GiB.
	at := func(step v1.ClaimResourceStatus, request, allocated, volume int64, conditions string) state {
		s := state{Request: request, Allocated: allocated, Volume: volume, Step: step, Conditions: conditions}
		if volume > 1 {
			s.PreResize = 1
		}
		return s
	}
	for name, c := range map[string]struct {
		from     state
		nodeOnly bool
		calls    []string
		// want is from if it is empty.
		want state
	}{
		"nothing is requested":             {from: requested(1)},
		"the volume was made larger":       {from: state{Request: 1, Capacity: 2, Volume: 2}},
		"after an earlier expansion":       {from: state{Request: 3, Allocated: 1, NoNodeExpansion: true}, calls: []string{"expand 3"}, want: handedOver(3)},
		"the volume has grown elsewhere":   {from: state{Request: 2, Volume: 2}, calls: []string{"expand 2"}, want: handedOver(2)},
		"a call may be running":            {from: at(inProgress, 2, 2, 1, resizing), calls: []string{"expand 2"}, want: handedOver(2)},
		"a call may be running, raised":    {from: at(inProgress, 5, 2, 1, resizing), calls: []string{"expand 2"}, want: at(nodePending, 5, 2, 2, awaitsKubelet)},
		"a call may be running, lowered":   {from: at(inProgress, 2, 5, 1, resizeError), calls: []string{"expand 5"}, want: at(nodePending, 2, 5, 5, awaitsKubelet)},
		"the volume is recorded":           {from: at(inProgress, 2, 2, 2, resizing), calls: []string{"expand 2"}, want: handedOver(2)},
		"the volume is recorded, lowered":  {from: at(inProgress, 2, 5, 5, resizing), calls: []string{"expand 5"}, want: at(nodePending, 2, 5, 5, awaitsKubelet)},
		"infeasible":                       {from: at(infeasible, 5, 5, 1, resizeError), calls: []string{"expand 5"}, want: handedOver(5)},
		"infeasible, lowered":              {from: at(infeasible, 2, 5, 1, resizeError), calls: []string{"expand 2"}, want: handedOver(2)},
		"infeasible, but grown, lowered":   {from: at(infeasible, 2, 5, 5, resizeError), calls: []string{"expand 5"}, want: at(nodePending, 2, 5, 5, awaitsKubelet)},
		"without a step, grown, lowered":   {from: at("", 2, 5, 5, ""), calls: []string{"expand 5"}, want: at(nodePending, 2, 5, 5, awaitsKubelet)},
		"the node is due":                  {from: handedOver(2)},
		"the node is due, still Resizing":  {from: at(nodePending, 2, 2, 2, "FileSystemResizePending Resizing"), want: handedOver(2)},
		"the node is due, raised":          {from: at(nodePending, 5, 2, 2, awaitsKubelet)},
		"the node is due, lowered":         {from: at(nodePending, 2, 5, 5, awaitsKubelet)},
		"the node is due, but not grown":   {from: at(nodePending, 2, 2, 1, awaitsKubelet), calls: []string{"expand 2"}, want: handedOver(2)},
		"the node is working, raised":      {from: at(nodeInProgress, 5, 2, 2, awaitsKubelet)},
		"the node has refused":             {from: at(nodeInfeasible, 2, 2, 2, nodeError), calls: []string{"expand 2"}, want: at(nodePending, 2, 2, 2, nodeError)},
		"the node has refused, raised":     {from: at(nodeInfeasible, 5, 2, 2, nodeError), calls: []string{"expand 2"}, want: at(nodePending, 5, 2, 2, nodeError)},
		"the node has refused, lowered":    {from: at(nodeInfeasible, 2, 5, 5, nodeError), calls: []string{"expand 5"}, want: at(nodePending, 2, 5, 5, nodeError)},
		"the node has left its step":       {from: state{Request: 2, Allocated: 1, Step: nodePending}, calls: []string{"expand 2"}, want: handedOver(2)},
		"the node is done":                 {from: state{Request: 2, Capacity: 2, Volume: 2, PreResize: 1}, want: state{Request: 2, Capacity: 2, Volume: 2}},
		"without recovery, in progress":    {from: at("", 2, 0, 1, resizing), calls: []string{"expand 2"}, want: handedOver(2)},
		"without recovery, node is due":    {from: at("", 2, 0, 2, "FileSystemResizePending")},
		"only on the node":                 {from: requested(2), nodeOnly: true, want: handedOver(2)},
		"only on the node, refused, lower": {from: at(nodeInfeasible, 2, 5, 5, nodeError), nodeOnly: true, want: handedOver(2)},
	} {
		subtest(t, name, c.from, func(f *fixture) {
			f.nodeOnly = c.nodeOnly
			f.driver.set(behaviour{onNode: true})
			f.start()
			f.advance(time.Hour)
			if c.want == (state{}) {
				c.want = c.from
			}
			f.wantState(c.want)
			f.wantCalls(c.calls...)
		})
	}
}

func TestRaisedRequestFollowsTheKubelet(t *testing.T) {
	test(t, handedOver(2), func(f *fixture) {
		f.driver.set(behaviour{onNode: true})
		f.start()
		f.request(5)
		f.wantCalls()
		f.expandOnNode()
		f.advance(instant)
		f.wantState(state{Request: 5, Capacity: 2, Allocated: 5, Volume: 5, PreResize: 2, Step: nodePending, Conditions: awaitsKubelet})
	})
}

// Quota counts the allocated size, so it must cover every call that may still grow the volume.
func TestLoweredRequestAfterAnError(t *testing.T) {
	for name, c := range map[string]struct {
		err        error
		step       v1.ClaimResourceStatus
		afterwards int64
		conditions string
	}{
		"timed out":      {answer(codes.DeadlineExceeded), inProgress, 5, resizing},
		"canceled":       {answer(codes.Canceled), inProgress, 5, resizing},
		"disconnected":   {answer(codes.Unavailable), inProgress, 5, resizing},
		"busy":           {answer(codes.Aborted), inProgress, 5, resizing},
		"without a code": {errDown, inProgress, 5, resizing},
		"not sent":       {unsent{}, inProgress, 2, resizing},
		"storage full":   {answer(codes.ResourceExhausted), inProgress, 5, resizing},
		"internal":       {answer(codes.Internal), inProgress, 2, resizeError},
		"precondition":   {answer(codes.FailedPrecondition), inProgress, 2, resizeError},
		"invalid":        {answer(codes.InvalidArgument), infeasible, 2, resizeError},
		"out of range":   {answer(codes.OutOfRange), infeasible, 2, resizeError},
		"not found":      {answer(codes.NotFound), infeasible, 2, resizeError},
	} {
		subtest(t, name, requested(5), func(f *fixture) {
			f.driver.set(behaviour{err: c.err})
			f.start()
			f.wantState(state{Request: 5, Allocated: 5, Step: c.step, Conditions: c.conditions})
			f.wantEvents("Warning VolumeResizeFailed..." + c.err.Error())
			f.driver.set(behaviour{})
			f.request(2)
			want := expanded(c.afterwards)
			want.Request = 2
			f.wantState(want)
		})
	}
}

func TestUnsentCallDoesNotEndAnUnansweredOne(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.driver.set(behaviour{takes: time.Hour})
		f.start()
		f.driver.set(behaviour{err: unsent{}})
		f.advance(timeout + retryMax)
		f.driver.takeCalls()
		f.request(2)
		f.wantCalls("expand 5")
	})
}

func TestLoweredRequestGetsTheRealSize(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.driver.size = 5
		f.driver.set(behaviour{err: answer(codes.Internal)})
		f.start()
		f.driver.set(behaviour{})
		f.request(2)
		f.wantState(state{Request: 2, Capacity: 5, Allocated: 2, Volume: 5, NoNodeExpansion: true})
	})
}

func TestInfeasibleSizeIsRetriedSlowly(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.OutOfRange)})
		f.start()
		f.wantEvents("can be lowered to any size above 1Gi")
		f.label()
		f.advance(retryMax - time.Second)
		f.wantCalls("expand 5")
		f.advance(time.Second)
		f.wantCalls("expand 5")
	})
}

func TestRefusalOfAReachedSizeIsRetriedSlowly(t *testing.T) {
	test(t, state{Request: 2, Allocated: 5, Volume: 5, Step: inProgress}, func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.OutOfRange)})
		f.start()
		f.advance(retryMax / 2)
		f.wantCalls("expand 5")
	})
}

// After a restart nothing shows that the call for the old size has ended.
func TestRefusalOfTheOldSizeDoesNotDelayTheNewOne(t *testing.T) {
	test(t, state{Request: 2, Allocated: 5, Step: inProgress}, func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.OutOfRange)})
		f.start()
		f.driver.set(behaviour{})
		f.advance(2 * time.Second)
		f.wantCalls("expand 5", "expand 2")
	})
}

func TestSizeInTheReply(t *testing.T) {
	for name, c := range map[string]struct {
		from    state
		reports int64
		want    state
	}{
		"none":                    {requested(2), 0, expanded(2)},
		"negative":                {requested(2), -1, expanded(2)},
		"none, the volume larger": {state{Request: 2, Volume: 4}, 0, state{Request: 2, Capacity: 4, Allocated: 2, Volume: 4, NoNodeExpansion: true}},
		"rounded up":              {requested(2), 4, state{Request: 2, Capacity: 4, Allocated: 2, Volume: 4, NoNodeExpansion: true}},
	} {
		subtest(t, name, c.from, func(f *fixture) {
			f.driver.set(behaviour{reports: &c.reports})
			f.start()
			f.advance(time.Hour)
			f.wantState(c.want)
			f.wantCalls("expand 2")
		})
	}
}

func TestReplyWithoutGrowthIsAFailure(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.driver.set(behaviour{onNode: true, reports: new(int64(1))})
		f.start()
		f.wantState(state{Request: 5, Allocated: 5, Step: inProgress, Conditions: resizing})
		f.wantEvents("Warning VolumeResizeFailed...a size of only")
		f.request(2)
		f.wantCalls("expand 5", "expand 2")
	})
}

func TestPartialGrowthIsRecorded(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.driver.set(behaviour{reports: new(int64(3))})
		f.start()
		f.wantState(state{Request: 5, Capacity: 3, Allocated: 5, Volume: 3, NoNodeExpansion: true})
		f.wantCalls("expand 5")
		f.driver.set(behaviour{})
		f.advance(retryMax)
		f.wantState(expanded(5))
	})
}

// The new claim has the capacity that kube-controller-manager takes from the annotation.
func TestReboundVolumeIsStillExpandedOnTheNode(t *testing.T) {
	test(t, state{Request: 2, Volume: 2, PreResize: 1}, func(f *fixture) {
		f.driver.set(behaviour{onNode: true, once: true})
		f.start()
		f.wantState(handedOver(2))
	})
}

func TestVolumeIsRecordedIfItsClaimGoesDuringTheCall(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.driver.set(behaviour{onNode: true, takes: time.Second})
		f.start()
		fakeapi.Delete[v1.PersistentVolumeClaim](f.api, "ns", "data")
		f.editVolume(func(pv *v1.PersistentVolume) { pv.Status.Phase = v1.VolumeReleased })
		f.advance(time.Hour)
		if pv := f.pv(); pv.Spec.Capacity.Storage().Value() != 2*gib || pv.Annotations[annotationPreResize] != "1Gi" {
			f.t.Errorf("capacity %v, annotations %v", pv.Spec.Capacity.Storage(), pv.Annotations)
		}
		f.wantEvents()
	})
}

// A claim that was deleted by mistake stays as long as its pod runs.
func TestTerminatingClaimGrows(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Finalizers = []string{"kubernetes.io/pvc-protection"} })
		fakeapi.Delete[v1.PersistentVolumeClaim](f.api, "ns", "data")
		f.start()
		f.wantState(bothDone)
	})
}

func TestExpansionWithoutRecoveryFields(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.withoutRecovery()
		f.driver.set(behaviour{onNode: true, err: answer(codes.OutOfRange)})
		f.start()
		f.advance(retryMax / 2)
		f.wantState(state{Request: 2, Conditions: resizeError})
		f.driver.set(behaviour{onNode: true})
		f.request(3)
		f.start()
		f.advance(time.Hour)
		f.wantState(state{Request: 3, Volume: 3, PreResize: 1, Conditions: awaitsKubelet})
		f.expandOnNode()
		f.advance(instant)
		f.wantState(state{Request: 3, Capacity: 3, Volume: 3})
		f.wantCalls("expand 2", "expand 3")
	})
}

// The kubelet of Kubernetes 1.31 acts as soon as the PersistentVolume has grown.
func TestKubeletMayFinishBeforeTheHandOver(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.withoutRecovery()
		f.driver.set(behaviour{onNode: true})
		f.beforePatch(claims, 2, f.expandOnNode)
		f.start()
		f.wantState(state{Request: 2, Capacity: 2, Volume: 2})
	})
}

func TestExpandRequest(t *testing.T) {
	mount := func(fsType string, flags ...string) *csi.VolumeCapability_Mount {
		return &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: fsType, MountFlags: flags}}
	}
	writer := &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER}
	for name, c := range map[string]struct {
		change     func(*fixture, *v1.PersistentVolume)
		capability *csi.VolumeCapability
		secrets    map[string]string
		migrated   bool
	}{
		"filesystem with a secret": {
			change: func(_ *fixture, pv *v1.PersistentVolume) {
				pv.Spec.CSI.FSType, pv.Spec.MountOptions = "xfs", []string{"noatime"}
				pv.Spec.CSI.ControllerExpandSecretRef = &v1.SecretReference{Namespace: "sys", Name: "expand"}
			},
			capability: &csi.VolumeCapability{AccessMode: writer, AccessType: mount("xfs", "noatime")}, secrets: map[string]string{"password": "of-expand"},
		},
		"block with several writers": {
			change: func(f *fixture, pv *v1.PersistentVolume) {
				f.caps.SingleNodeMultiWriter, pv.Spec.VolumeMode = true, new(v1.PersistentVolumeBlock)
			},
			capability: &csi.VolumeCapability{
				AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER},
				AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
			},
		},
		"migrated": {change: migrate, capability: &csi.VolumeCapability{AccessMode: writer, AccessType: mount("ext4")}, migrated: true},
	} {
		subtest(t, name, requested(2), func(f *fixture) {
			f.api.Add(secret("expand"))
			f.editVolume(func(pv *v1.PersistentVolume) { c.change(f, pv) })
			f.start()
			f.wantState(expanded(2))
			want := &csi.ControllerExpandVolumeRequest{
				VolumeId: string(handle), CapacityRange: &csi.CapacityRange{RequiredBytes: 2 * gib}, VolumeCapability: c.capability, Secrets: c.secrets,
			}
			if !proto.Equal(f.driver.expand, want) || f.driver.migrated != c.migrated || (f.pv().Spec.CSI == nil) != c.migrated {
				f.t.Errorf("request %v, migrated %v, source %+v; want %v", f.driver.expand, f.driver.migrated, f.pv().Spec.PersistentVolumeSource, want)
			}
		})
	}
}

// migrate makes pv a volume of the in-tree plugin that the driver has replaced.
func migrate(f *fixture, pv *v1.PersistentVolume) {
	f.cfg.DriverName = "ebs.csi.aws.com"
	pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: string(handle), FSType: "ext4"}}
}

func TestExpansionReportsAMissingSecret(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.editVolume(func(pv *v1.PersistentVolume) {
			pv.Spec.CSI.ControllerExpandSecretRef = &v1.SecretReference{Namespace: "sys", Name: "expand"}
		})
		f.start()
		f.wantState(state{Request: 2})
		f.wantEvents("Warning VolumeResizeFailed...sys/expand")
		f.api.Add(secret("expand"))
		f.advance(retryMax)
		f.wantState(expanded(2))
	})
}
