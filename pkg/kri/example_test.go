package kri_test

import (
	"errors"
	"fmt"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// A provider records in SyncPod why a container did not start. Package agent has an example of a whole provider.
func ExampleReasonCache() {
	reasons := kri.NewReasonCache()
	reasons.Update("pod-uid", container.PodSyncResult{SyncResults: []*container.SyncResult{
		{Action: container.StartContainer, Target: "server", Error: errors.New("ErrImagePull"), Message: "no such image"},
	}})
	if reason, ok := reasons.Get("pod-uid", "server"); ok {
		fmt.Printf("%v: %s\n", reason.Err, reason.Message)
	}

	reasons.Update("pod-uid", container.PodSyncResult{SyncResults: []*container.SyncResult{
		{Action: container.StartContainer, Target: "server"},
	}})
	_, ok := reasons.Get("pod-uid", "server")
	fmt.Println("has a reason after a successful start:", ok)
	// Output:
	// ErrImagePull: no such image
	// has a reason after a successful start: false
}
