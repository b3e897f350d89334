package health

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilvalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestSweepsWriteTheClaim(t *testing.T) {
	down := volume.Reading{Key: volume.Key{Handle: "vol"}, Conditions: []volume.Condition{{Kind: volume.Inaccessible, Reason: "ArrayDown", Message: "no array"}}}
	foreign := volume.Reading{Key: volume.Key{Handle: "foreign"}, Conditions: down.Conditions}
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.reports(true, true, down, foreign)
		r.sleep(2 * DefaultInterval)
		r.wantVerdicts("vol@ Inaccessible confirmed=false suspect=false")
		status := r.claim("pv").Status.HealthStatus
		want := v1.VolumeHealthCondition{Status: "Inaccessible", Reason: "ArrayDown", Message: "no array"}
		if status == nil || len(status.HealthConditions) != 1 || status.HealthConditions[0] != want || status.LastTransitionTime.IsZero() {
			t.Fatalf("status of the claim: %+v", status)
		}
		r.wantEvents()
		r.sleep(3 * DefaultInterval)
		r.wantVerdicts("vol@ Inaccessible confirmed=true suspect=false")
		r.wantEvents("No pod is moved, since that cannot help")

		// Failing sweeps change nothing.
		r.driver.fails(errors.New("away"))
		r.sleep(10 * DefaultInterval)
		r.wantVerdicts("vol@ Inaccessible confirmed=true suspect=false")
		r.wantEvents(EventSweepFailed)

		r.driver.reports(true, true)
		r.sleep(4 * DefaultInterval)
		r.wantVerdicts()
		r.wantEvents("healthy again")
		after := r.claim("pv").Status.HealthStatus
		if after == nil || len(after.HealthConditions) != 0 || !after.LastTransitionTime.After(status.LastTransitionTime.Time) {
			t.Fatalf("status of the claim: %+v", after)
		}
		if n := r.patches(); n != 2 {
			t.Errorf("%d writes, want one for each change", n)
		}
	})
}

// A new message or order is not a transition.
func TestClaimStatusIsWrittenOnTransitions(t *testing.T) {
	update := func(r *fixture, conditions ...volume.Condition) {
		r.driver.reports(true, true, volume.Reading{Key: volume.Key{Handle: "vol"}, Conditions: conditions})
		r.waitIntervals(2)
	}
	slow, full := volume.Condition{Kind: volume.Degraded, Reason: "Slow", Message: "1 s"}, volume.Condition{Kind: volume.Degraded, Reason: "Full"}
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		update(r, slow, full)
		since := r.claim("pv").Status.HealthStatus.LastTransitionTime
		slow.Message = "2 s"
		update(r, full, slow)
		if now := r.claim("pv").Status.HealthStatus.LastTransitionTime; r.patches() != 1 || !now.Equal(&since) {
			t.Errorf("%d writes, last transition %v, want one of %v", r.patches(), now, since)
		}
		update(r, full)
		status := r.claim("pv").Status.HealthStatus
		if len(status.HealthConditions) != 1 || !status.LastTransitionTime.After(since.Time) {
			t.Errorf("status %+v after a condition has ended", status)
		}
	})
}

func TestServerWithoutTheField(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		var upgraded atomic.Bool
		r.react("patch", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !upgraded.Load(), newClaim("pv"), nil
		})
		r.driver.reports(true, true, volReading(volume.Degraded, "R"))
		r.sleep(supportRetry - time.Minute)
		if n := r.patches(); n != 1 {
			t.Errorf("%d writes, want 1", n)
		}
		r.wantMetric("ha_sidecar_health_claim_status_writes_total{result=unsupported} 1")
		upgraded.Store(true) // The server was upgraded.
		r.sleep(2 * time.Minute)
		if status := r.claim("pv").Status.HealthStatus; status == nil || len(status.HealthConditions) != 1 {
			t.Errorf("status of the claim: %+v", status)
		}
	})
}

func TestClaimWriteErrors(t *testing.T) {
	for result, failure := range map[string]error{
		"forbidden": apierrors.NewForbidden(v1.Resource("persistentvolumeclaims"), "claim-pv", errors.New("no")),
		"failed":    apierrors.NewInternalError(errors.New("no")),
	} {
		t.Run(result, func(t *testing.T) {
			run(t, nil, baseObjects(), func(r *fixture) {
				left := 3
				r.react("patch", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
					left--
					return left >= 0, nil, failure
				})
				r.driver.reports(true, true, volReading(volume.Degraded, "R"))
				r.sleep(3 * DefaultInterval)
				r.wantMetric(fmt.Sprintf("ha_sidecar_health_claim_status_writes_total{result=%s} 3", result))
				r.wantMetric("ha_sidecar_health_claim_status_writes_total{result=written} 1")
				if status := r.claim("pv").Status.HealthStatus; status == nil {
					t.Error("not written after all")
				}
			})
		})
	}
}

func TestPendingStatusDoesNotReachTheNextClaim(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		var allowed atomic.Bool
		r.react("patch", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !allowed.Load(), nil, apierrors.NewInternalError(errors.New("no"))
		})
		r.driver.reports(true, true, volReading(volume.Degraded, "R"))
		r.sleep(3 * DefaultInterval)
		r.driver.reports(true, true)
		for _, phase := range []v1.PersistentVolumePhase{v1.VolumeReleased, v1.VolumeBound} {
			pv := fakeapi.Get[v1.PersistentVolume](r.client, "", "pv")
			pv.Status.Phase = phase
			_, err := r.client.CoreV1().PersistentVolumes().UpdateStatus(r.ctx, pv, metav1.UpdateOptions{})
			r.must(err)
			r.flush()
		}
		allowed.Store(true)
		r.sleep(2 * writeRetryMax)
		if status := r.claim("pv").Status.HealthStatus; status != nil {
			t.Errorf("status of the claim: %+v", status)
		}
	})
}

func TestClaimStatusCanBeSwitchedOff(t *testing.T) {
	run(t, func(c *Config) { c.DisableClaimStatus, c.Recorder = true, nil }, baseObjects(), func(r *fixture) {
		r.driver.reports(true, true, volReading(volume.DataLoss, "R"))
		r.sleep(5 * DefaultInterval)
		r.wantVerdicts("vol@ DataLoss confirmed=true suspect=false")
		if n := r.patches(); n != 0 {
			t.Errorf("%d writes", n)
		}
	})
}

func TestConditionsForTheServer(t *testing.T) {
	condition := func(kind volume.ConditionKind, reason, message string) volume.Condition {
		return volume.Condition{Kind: kind, Reason: reason, Message: message}
	}
	got := apiConditions([]volume.Condition{
		condition(volume.Inaccessible, "ArrayDown", "gone"),
		condition(volume.Inaccessible, "ArrayDown", "reported twice"),
		condition(volume.Degraded, "ArrayDown", "another status"),
		condition(volume.UnknownCondition, "Poltergeist", "left out"),
		condition(volume.Abnormal, "", "legacy"),
		condition(volume.DataLoss, "9 lives: no-more,", "\xff"),
	})
	want := []v1.VolumeHealthCondition{
		{Status: "Inaccessible", Reason: "ArrayDown", Message: "gone"},
		{Status: "Degraded", Reason: "ArrayDown", Message: "another status"},
		{Status: "Degraded", Reason: "VolumeConditionAbnormal", Message: "legacy"},
		{Status: "DataLoss", Reason: "lives:nomore", Message: "?"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatal(diff)
	}
}

// Any input from a driver passes API validation.
func TestConditionsForTheServerKeepItsLimits(t *testing.T) {
	kinds := []volume.ConditionKind{volume.DataLoss, volume.Inaccessible, volume.Degraded, volume.Abnormal, volume.UnknownCondition, ""}
	rapid.Check(t, func(t *rapid.T) {
		draw := rapid.Custom(func(t *rapid.T) volume.Condition {
			return volume.Condition{
				Kind:    rapid.SampledFrom(kinds).Draw(t, "kind"),
				Reason:  rapid.OneOf(rapid.String(), rapid.StringMatching(`[A-Za-z0-9_,:]{0,400}`)).Draw(t, "reason"),
				Message: rapid.OneOf(rapid.StringN(0, 1200, -1), rapid.Map(rapid.SliceOf(rapid.Byte()), func(b []byte) string { return string(b) })).Draw(t, "message"),
			}
		})
		list := apiConditions(rapid.SliceOfN(draw, 0, 40).Draw(t, "conditions"))
		if len(list) > maxConditions {
			t.Fatalf("%d conditions", len(list))
		}
		seen := map[string]bool{}
		for _, c := range list {
			if problems := utilvalidation.IsValidConditionReason(c.Reason); len(c.Reason) > maxReasonBytes || len(problems) > 0 {
				t.Fatalf("reason %q: %v", c.Reason, problems)
			}
			if len(c.Message) > maxMessageBytes || !utf8.ValidString(c.Message) {
				t.Fatalf("message %q", c.Message)
			}
			if id := string(c.Status) + "/" + c.Reason; seen[id] {
				t.Fatalf("twice: %s", id)
			} else {
				seen[id] = true
			}
		}
	})
}
