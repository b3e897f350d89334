package detachfence

import (
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestNodeThatWasDeletedBeforeItsFenceGetsVolumesAfterAReboot(t *testing.T) {
	name := recorded().Spec.NodeName
	booted := func(id string) *v1.Node {
		return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{BootID: id}}}
	}

	for title, c := range map[string]struct {
		// deletion is what the informer has delivered.
		deletion any
		// boots are those that the Node reports once it is back. Only the last one ends the entry.
		boots []string
	}{
		"it returns after a reboot":     {booted("old"), []string{"new"}},
		"it returns without a reboot":   {booted("old"), []string{"old", "new"}},
		"the deletion was not seen":     {nil, []string{"unknown", "new"}},
		"the last state may be too old": {cache.DeletedFinalStateUnknown{Key: name, Obj: booted("older")}, []string{"old", "new"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := fakeapi.New(recorded())
			f := start(t, api)
			isKeptOff := func() bool {
				synctest.Wait()
				if err := f.store(t.Context()); err != nil {
					t.Fatal(err)
				}
				return fakeapi.Get[v1.ConfigMap](api, "ns", ConfigMap).Data["va"] != ""
			}

			f.noteLastBoot(c.deletion)
			if !isKeptOff() {
				t.Fatalf("%s: the fence has made no entry", title)
			}
			fakeapi.Edit(api, "", "va", func(va *attachment) { va.Finalizers = []string{theirs} })

			api.Add(booted(""))
			for i, boot := range c.boots {
				fakeapi.Edit(api, "", name, func(node *v1.Node) { node.Status.NodeInfo.BootID = boot })
				if got, want := isKeptOff(), i < len(c.boots)-1; got != want {
					t.Errorf("%s: with boot %s, the volume is kept off: %v, want %v", title, boot, got, want)
				}
			}
		})
	}
}
