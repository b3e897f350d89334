package app

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

var errDenied = apierrors.NewForbidden(v1.Resource("pods"), "", errors.New("no role allows it"))

// logOfInformer returns what an informer logs up to a verbosity within a minute, in which each of its lists fails with err.
func logOfInformer(t *testing.T, err error, quiet bool, verbosity int) (log string) {
	t.Helper()
	// The second handler sleeps by the real time of the last error, which lies in the future of a bubble.
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = handlers[:1]
	defer func() { utilruntime.ErrorHandlers = handlers }()

	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		client.PrependReactor("list", "pods", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, err })
		shared := informers.NewSharedInformerFactory(client, 0)
		shared.Core().V1().Pods().Informer()

		logger := ktesting.NewLogger(ktesting.NopTL{}, ktesting.NewConfig(ktesting.BufferLogs(true), ktesting.Verbosity(verbosity)))
		ctx, cancel := context.WithTimeout(klog.NewContext(t.Context(), logger), time.Minute)
		defer cancel()

		var c caches
		c.quietDenials.Store(quiet)
		if err := c.run(ctx, shared, nil); err != nil {
			t.Error(err)
		}
		log = logger.GetSink().(ktesting.Underlier).GetBuffer().String()
	})
	return log
}

func TestInformersLogNoDenialWhileTheManifestNamesTheRights(t *testing.T) {
	if log := logOfInformer(t, errDenied, true, 2); strings.Contains(log, "no role allows it") {
		t.Errorf("the log is:\n%s", log)
	}
}

func TestInformersStillLogWhatNoManifestExplains(t *testing.T) {
	for name, c := range map[string]struct {
		err       error
		quiet     bool
		verbosity int
	}{
		"a right that is lost later": {errDenied, false, 2},
		"a token that is refused":    {apierrors.NewUnauthorized("expired"), true, 2},
		"an API server that fails":   {apierrors.NewInternalError(errors.New("etcd")), true, 2},
		"a user who asks for more":   {errDenied, true, 4},
	} {
		if log := logOfInformer(t, c.err, c.quiet, c.verbosity); !strings.Contains(log, "Failed to watch") {
			t.Errorf("%s: the log is:\n%s", name, log)
		}
	}
}
