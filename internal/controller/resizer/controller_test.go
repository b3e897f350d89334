package resizer

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// both asks for an expansion and a modification.
var both = state{Request: 2, Class: "gold"}

// bothDone is the end of both.
var bothDone = state{Request: 2, Capacity: 2, Allocated: 2, Volume: 2, NoNodeExpansion: true, Class: "gold", Current: "gold", VolumeClass: "gold"}

// eitherChange has a request of each kind.
var eitherChange = map[string]state{"expansion": {Request: 2}, "modification": {Class: "gold"}}

func TestOtherVolumesAreLeftAlone(t *testing.T) {
	inTree := v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1"}}
	for name, change := range map[string]func(*v1.PersistentVolumeClaim, *v1.PersistentVolume){
		"another driver":      func(_ *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) { pv.Spec.CSI.Driver = "other.example.com" },
		"migrated to another": func(_ *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = inTree },
		"not CSI": func(_ *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) {
			pv.Spec.CSI, pv.Spec.NFS = nil, &v1.NFSVolumeSource{}
		},
		"bound to no claim":      func(_ *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) { pv.Spec.ClaimRef = nil },
		"bound to another claim": func(_ *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) { pv.Spec.ClaimRef.UID = "claim-0" },
		"a pending claim":        func(c *v1.PersistentVolumeClaim, _ *v1.PersistentVolume) { c.Status.Phase = v1.ClaimPending },
		"a lost claim":           func(c *v1.PersistentVolumeClaim, _ *v1.PersistentVolume) { c.Status.Phase = v1.ClaimLost },
	} {
		subtest(t, name, both, func(f *fixture) {
			claim, pv := f.claim(), f.pv()
			change(claim, pv)
			f.editClaim(func(c *v1.PersistentVolumeClaim) { *c = *claim })
			f.editVolume(func(p *v1.PersistentVolume) { *p = *pv })
			f.start()
			f.wantState(both)
			f.wantCalls()
			f.wantEvents()
		})
	}
}

func TestClaimWaitsForItsVolumeToBeCached(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.conn.Lag = map[string]time.Duration{volumes: time.Minute}
		f.start()
		f.wantCalls()
		f.advance(time.Minute)
		f.wantState(bothDone)
	})
}

// Some drivers merge the two calls into one change, and allow only one change in hours.
func TestExpansionAndModificationRunSideBySide(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.driver.set(behaviour{takes: time.Second})
		f.start()
		if calls := f.driver.takeCalls(); len(calls) != 2 {
			f.t.Errorf("the calls in flight are %q", calls)
		}
		f.advance(time.Second)
		f.wantState(bothDone)
		f.wantCalls()
		f.wantEvents("Successful", "Successful")
	})
}

func TestCallIsReportedAndTimesOut(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.driver.set(behaviour{takes: time.Hour})
			f.start()
			want := map[string]string{"expansion": expansionBegins, "modification": modificationBegins}[name]
			if got := f.takeEvents(); len(got) != 1 || !strings.HasPrefix(got[0], want) {
				f.t.Errorf("events %q, want %q", got, want)
			}
			f.advance(timeout)
			f.wantEvents("Warning...DeadlineExceeded")
		})
	}
}

func TestRepairedVolumeIsRetriedAtOnce(t *testing.T) {
	for name, repair := range map[string]func(*v1.PersistentVolume){
		"secret": func(pv *v1.PersistentVolume) {
			pv.Spec.CSI.ControllerExpandSecretRef = &v1.SecretReference{Namespace: "sys", Name: "new"}
		},
		"secret of the modification": func(pv *v1.PersistentVolume) {
			pv.Annotations = map[string]string{csirequest.AnnotationModifySecretNamespace: "sys", csirequest.AnnotationModifySecretName: "new"}
		},
		"mount options": func(pv *v1.PersistentVolume) { pv.Spec.MountOptions = []string{"noatime"} },
	} {
		for _, code := range []codes.Code{codes.InvalidArgument, codes.Internal} {
			subtest(t, name+", "+code.String(), both, func(f *fixture) {
				f.api.Add(secret("new"))
				f.driver.set(behaviour{err: answer(code)})
				f.start()
				f.driver.set(behaviour{})
				f.editVolume(repair)
				f.advance(instant)
				f.wantState(bothDone)
			})
		}
	}
}

func TestRefusalNamesTheNextAttempt(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.driver.set(behaviour{err: answer(codes.InvalidArgument)})
			f.start()
			got, next := strings.Join(f.takeEvents(), "\n"), time.Now().Add(retryMax).UTC().Format(time.RFC3339)
			if !strings.Contains(got, next) || strings.Contains(got, "lowered") {
				f.t.Errorf("want the time %s, and no advice about the size:\n%s", next, got)
			}
		})
	}
}

func TestOnlyANewRequestEndsTheBackoff(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.driver.set(behaviour{err: answer(codes.Internal)})
			f.start()
			for range 100 {
				f.label()
				f.editVolume(func(*v1.PersistentVolume) {})
				f.advance(100 * time.Millisecond)
			}
			// The delays are 1, 2, 4 and 8 seconds, each within a fifth.
			if calls := f.driver.takeCalls(); len(calls) != 4 {
				f.t.Errorf("%d calls in 10 seconds, want 4", len(calls))
			}
			if s.Class == "" {
				f.request(3)
				f.wantCalls("expand 3")
			} else {
				f.choose("silver")
				f.wantCalls("modify silver")
			}
		})
	}
}

func TestNewClaimInheritsNothing(t *testing.T) {
	for name, err := range map[string]error{"infeasible": answer(codes.InvalidArgument), "in use": answer(codes.FailedPrecondition)} {
		subtest(t, name, both, func(f *fixture) {
			f.published.Store(true)
			f.driver.set(behaviour{err: err})
			f.start()
			f.advance(retryMax)
			f.driver.set(behaviour{})
			// One update, as after a relist, so that no reconcile sees the name unused.
			f.editVolume(func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef.UID = "claim-2" })
			f.editClaim(func(c *v1.PersistentVolumeClaim) {
				fresh, _ := both.objects()
				c.UID, c.Status = "claim-2", fresh.Status
			})
			f.advance(instant)
			f.wantState(bothDone)
		})
	}
}

func TestKilledCallIsNotReportedAsAFailure(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.driver.set(behaviour{takes: time.Hour})
		f.start()
		f.stop()
		f.wantEvents()
		f.wantState(state{Request: 2, Allocated: 2, Step: inProgress, Class: "gold", Target: "gold", Modify: modifyInProgress, Conditions: "ModifyingVolume Resizing"})
	})
}

func TestLongErrorIsTruncated(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.driver.set(behaviour{err: status.Error(codes.Internal, strings.Repeat("long ", 10000))})
		f.start()
		messages := f.takeEvents()
		for _, c := range f.claim().Status.Conditions {
			messages = append(messages, c.Message)
		}
		if len(messages) != 8 || slices.ContainsFunc(messages, func(m string) bool { return len(m) > 2*maxMessage }) {
			f.t.Errorf("events and conditions: %.100q", messages)
		}
	})
}

func TestIncompleteConfigIsRefused(t *testing.T) {
	for field, change := range map[string]func(*Config){
		"DriverName":       func(c *Config) { c.DriverName = "" },
		"Recorder":         func(c *Config) { c.Recorder = nil },
		"Workers":          func(c *Config) { c.Workers = 0 },
		"RetryIntervalMax": func(c *Config) { c.RetryIntervalMax = instant },
	} {
		subtest(t, field, state{}, func(f *fixture) {
			f.cfg.Informers = fakeapi.NewInformers(f.api)
			change(&f.cfg)
			if _, err := New(f.cfg); err == nil || !strings.Contains(err.Error(), field) {
				f.t.Errorf("error %v", err)
			}
		})
	}
}
