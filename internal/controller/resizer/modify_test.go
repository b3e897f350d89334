package resizer

import (
	"maps"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	modifyPending    = v1.PersistentVolumeClaimModifyVolumePending
	modifyInProgress = v1.PersistentVolumeClaimModifyVolumeInProgress
	modifyInfeasible = v1.PersistentVolumeClaimModifyVolumeInfeasible
)

func modified(class string) state { return state{Class: class, Current: class, VolumeClass: class} }

func TestModification(t *testing.T) {
	for _, version := range []string{"v1", "v1beta1"} {
		subtest(t, version, modified("silver"), func(f *fixture) {
			f.version = version
			f.conn.Intercept = func(r fakeapi.Request, serve func() error) error {
				if r.Resource == "volumeattributesclasses" && r.Version() != version {
					return fakeapi.ErrNotServed
				}
				return serve()
			}
			f.start()
			f.choose("gold")
			f.advance(time.Hour)
			f.wantState(modified("gold"))
			f.wantCalls("modify gold")
			f.wantEvents("Normal VolumeModifySuccessful...gold")
			if f.writes() != 3 {
				f.t.Errorf("%d writes, want 3", f.writes())
			}
		})
	}
}

// The rows include what external-resizer leaves behind at each of its steps.
func TestModificationResumes(t *testing.T) {
	for name, c := range map[string]struct {
		from  state
		calls []string
		want  state
	}{
		"no class":                         {},
		"the class is applied":             {from: modified("gold"), want: modified("gold")},
		"the first class":                  {state{Class: "gold"}, []string{"modify gold"}, modified("gold")},
		"pending without a target":         {state{Class: "gold", Modify: modifyPending}, []string{"modify gold"}, modified("gold")},
		"pending, taken back":              {from: state{Modify: modifyPending}, want: state{Modify: modifyPending}},
		"a call may be running":            {state{Class: "gold", Target: "gold", Modify: modifyInProgress, Conditions: modifyingOnly}, []string{"modify gold"}, modified("gold")},
		"a call may be running, changed":   {state{Class: "silver", Target: "gold", Modify: modifyInProgress}, []string{"modify gold", "modify silver"}, modified("silver")},
		"a call may be running, no class":  {state{Target: "gold", Modify: modifyInProgress}, []string{"modify gold"}, state{Current: "gold", VolumeClass: "gold"}},
		"the volume is recorded":           {state{Class: "gold", Target: "gold", VolumeClass: "gold", Modify: modifyInProgress}, []string{"modify gold"}, modified("gold")},
		"infeasible":                       {state{Class: "gold", Target: "gold", Modify: modifyInfeasible, Conditions: modifyError}, []string{"modify gold"}, modified("gold")},
		"infeasible, changed":              {state{Class: "silver", Target: "gold", Modify: modifyInfeasible, Conditions: modifyError}, []string{"modify silver"}, modified("silver")},
		"infeasible, back to the last one": {state{Class: "silver", Current: "silver", Target: "gold", Modify: modifyInfeasible}, []string{"modify silver"}, modified("silver")},
	} {
		subtest(t, name, c.from, func(f *fixture) {
			f.start()
			f.wantState(c.want)
			f.advance(time.Hour)
			f.wantCalls(c.calls...)
		})
	}
}

// A late call for the old class would otherwise undo the new one.
func TestChangedClassAfterAnError(t *testing.T) {
	oldFirst, newOnly := []string{"modify gold", "modify silver"}, []string{"modify silver"}
	for name, c := range map[string]struct {
		err   error
		step  v1.PersistentVolumeClaimModifyVolumeStatus
		calls []string
	}{
		"timed out":    {answer(codes.DeadlineExceeded), modifyInProgress, oldFirst},
		"busy":         {answer(codes.Aborted), modifyInProgress, oldFirst},
		"at its limit": {answer(codes.ResourceExhausted), modifyInProgress, oldFirst},
		"not sent":     {unsent{}, modifyInProgress, newOnly},
		"internal":     {answer(codes.Internal), modifyInProgress, newOnly},
		"out of range": {answer(codes.OutOfRange), modifyInProgress, newOnly},
		"invalid":      {answer(codes.InvalidArgument), modifyInfeasible, newOnly},
	} {
		subtest(t, name, state{Class: "gold"}, func(f *fixture) {
			f.driver.set(behaviour{err: c.err})
			f.start()
			f.wantState(state{Class: "gold", Target: "gold", Modify: c.step, Conditions: modifyError})
			f.wantEvents("Warning VolumeModifyFailed..." + c.err.Error())
			f.wantCalls("modify gold")
			f.driver.set(behaviour{})
			f.choose("silver")
			f.wantCalls(c.calls...)
			f.wantState(modified("silver"))
		})
	}
}

func TestRefusedClassIsRetriedSlowly(t *testing.T) {
	test(t, state{Class: "gold"}, func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.InvalidArgument)})
		f.start()
		f.label()
		f.advance(retryMax - time.Second)
		f.wantCalls("modify gold")
		f.advance(time.Second)
		f.wantCalls("modify gold")
	})
}

func TestRefusedClassCanBeTakenBack(t *testing.T) {
	test(t, state{Class: "gold"}, func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.InvalidArgument)})
		f.start()
		f.choose("")
		f.advance(time.Hour)
		f.wantState(state{Target: "gold", Modify: modifyInfeasible, Conditions: "ModifyVolumeError"})
		f.wantCalls("modify gold")
		f.wantEvents("VolumeModifyFailed", "Normal VolumeModifyCanceled")
	})
}

func TestNewClassWakesItsClaims(t *testing.T) {
	test(t, state{Class: "platinum"}, func(f *fixture) {
		f.start()
		f.wantState(state{Class: "platinum", Target: "platinum", Modify: modifyPending})
		f.wantEvents("Warning VolumeModifyFailed...platinum...does not exist")
		f.advance(5 * retryMax)
		f.api.Add(class("platinum"))
		f.advance(instant)
		f.wantState(modified("platinum"))
	})
}

func TestMissingClassLeavesNoError(t *testing.T) {
	test(t, state{Class: "platinum"}, func(f *fixture) {
		f.start()
		f.choose("")
		f.wantState(state{Target: "platinum", Modify: modifyPending})
	})
}

func TestOlderVersionsErrorAboutAClassIsRemoved(t *testing.T) {
	for _, step := range []v1.PersistentVolumeClaimModifyVolumeStatus{modifyPending, modifyInfeasible} {
		subtest(t, string(step), state{Target: "platinum", Modify: step, Conditions: "ModifyVolumeError"}, func(f *fixture) {
			f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Status.Conditions[0].Reason = string(step) })
			f.start()
			f.wantState(state{Target: "platinum", Modify: step})
		})
	}
}

// external-resizer ignores driverName, so classes with a wrong one work there.
func TestDriverJudgesAClassWithAnotherDriverName(t *testing.T) {
	test(t, state{Class: "gold"}, func(f *fixture) {
		fakeapi.Edit(f.api, "", "gold", func(c *storagev1.VolumeAttributesClass) { c.DriverName = "other.example.com" })
		f.start()
		f.wantState(modified("gold"))
	})
}

func TestModificationReportsAMissingSecret(t *testing.T) {
	for name, c := range map[string]struct {
		from state
		step v1.PersistentVolumeClaimModifyVolumeStatus
	}{
		"before any call":             {state{Class: "gold"}, modifyPending},
		"while a call may be running": {state{Class: "gold", Target: "gold", Modify: modifyInProgress}, modifyInProgress},
	} {
		subtest(t, name, c.from, func(f *fixture) {
			f.editVolume(func(pv *v1.PersistentVolume) {
				pv.Spec.CSI.ControllerExpandSecretRef = &v1.SecretReference{Namespace: "sys", Name: "expand"}
			})
			f.start()
			f.wantState(state{Class: "gold", Target: "gold", Modify: c.step})
			f.wantEvents("Warning VolumeModifyFailed...sys/expand")
			f.api.Add(secret("expand"))
			f.advance(retryMax)
			f.wantState(modified("gold"))
		})
	}
}

func TestModifyRequest(t *testing.T) {
	const prefix = "volume.kubernetes.io/controller-modify-secret-"
	plain := map[string]string{"tier": "gold"}
	for name, c := range map[string]struct {
		annotations map[string]string
		metadata    bool
		parameters  map[string]string
		password    string
	}{
		"the secret of the expansion": {parameters: plain, password: "of-expand"},
		"its own secret":              {annotations: map[string]string{prefix + "name": "modify", prefix + "namespace": "sys"}, parameters: plain, password: "of-modify"},
		"half a reference":            {annotations: map[string]string{prefix + "name": "modify"}, parameters: plain, password: "of-expand"},
		"extra metadata": {metadata: true, password: "of-expand", parameters: map[string]string{
			"tier": "gold", "csi.storage.k8s.io/pvc/name": "data", "csi.storage.k8s.io/pvc/namespace": "ns", "csi.storage.k8s.io/pv/name": "pv",
		}},
	} {
		subtest(t, name, state{Class: "gold"}, func(f *fixture) {
			f.cfg.ExtraModifyMetadata = c.metadata
			f.api.Add(secret("expand"), secret("modify"))
			f.editVolume(func(pv *v1.PersistentVolume) {
				pv.Annotations, pv.Spec.CSI.ControllerExpandSecretRef = c.annotations, &v1.SecretReference{Namespace: "sys", Name: "expand"}
			})
			f.start()
			if req := f.driver.modify; req.GetVolumeId() != string(handle) || !maps.Equal(req.GetMutableParameters(), c.parameters) || req.GetSecrets()["password"] != c.password {
				f.t.Errorf("request %v", req)
			}
		})
	}
}

func TestMigratedVolumeIsNotModified(t *testing.T) {
	test(t, state{Class: "gold"}, func(f *fixture) {
		f.editVolume(func(pv *v1.PersistentVolume) { migrate(f, pv) })
		f.start()
		f.wantState(state{Class: "gold"})
		f.wantCalls()
	})
}
