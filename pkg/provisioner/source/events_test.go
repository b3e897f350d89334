package source

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"
)

func TestSourceNamesOnlyAPendingCloneOfItsOwnNamespace(t *testing.T) {
	for clone, shown := range map[string]bool{"shop/copy": true, "bank/copy": false, "shop-2/copy": false} {
		recorder := record.NewFakeRecorder(1)
		p := &Protection{}
		p.cfg.Recorder = recorder

		p.reportPendingClone(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data"}}, clone)
		if event := <-recorder.Events; strings.Contains(event, clone) != shown {
			t.Errorf("for %s the event is %q", clone, event)
		}
	}
}
