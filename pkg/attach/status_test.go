package attach

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Before Kubernetes 1.33 a VolumeError has no errorCode. By default the API server answers an unknown
// field with a warning, which client-go logs.
func TestErrorCodeCausesNoWarningOnOldServers(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.driver.set(behaviour{err: errRefused})
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		withCode := 0
		for _, action := range r.api.Actions() {
			patch, ok := action.(clienttesting.PatchActionImpl)
			if !ok || !strings.Contains(string(patch.Patch), "errorCode") {
				continue
			}
			withCode++
			if got := patch.PatchOptions.FieldValidation; got != metav1.FieldValidationIgnore {
				t.Errorf("%s is sent with fieldValidation=%q", patch.Patch, got)
			}
		}
		if withCode == 0 {
			t.Error("no patch has an errorCode")
		}
	})
}

func TestOnlyFailuresAreLoggedAsErrors(t *testing.T) {
	for name, tc := range map[string]struct {
		err       error
		times     int
		wantError bool
	}{
		"a conflict that the next attempt resolves": {apierrors.NewConflict(storagev1.Resource("persistentvolumes"), "a", errors.New("changed")), 1, false},
		"a driver that is busy once":                {errAborted, 1, false},
		"a driver that stays busy":                  {errAborted, 2, true},
		"a hold that the informer has not seen":     {errHeld, 3, false},
		"a refusal":                                 {errRefused, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
			r.logger = ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
			r.test(t, func(t *testing.T) {
				it := item{key: volume.Key{Handle: "h-a", Node: "n1"}}
				for range tc.times {
					r.c.fail(klog.NewContext(t.Context(), r.logger), it, step{key: it.key}, tc.err)
				}
				log := r.logger.GetSink().(ktesting.Underlier).GetBuffer().String()
				if got := strings.Contains(log, "ERROR"); got != tc.wantError || !strings.Contains(log, strconv.Quote(tc.err.Error())) {
					t.Errorf("logged as an error: %v, want %v:\n%s", got, tc.wantError, log)
				}
			})
		})
	}
}
