package csiclient

import (
	"errors"
	"testing"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

func TestNodeVolumeHealth(t *testing.T) {
	health := func(id string, entries ...*csi.VolumeHealth_VolumeHealthEntry) *csi.NodeGetVolumeHealthResponse {
		return &csi.NodeGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: id, HealthStatuses: entries}}
	}
	for name, tc := range map[string]struct {
		has    []csi.NodeServiceCapability_RPC_Type
		method string
		reply  any
		want   []volume.Condition
		fails  error
		other  bool // any other error
	}{
		"healthy": {
			has: []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH}, method: "NodeGetVolumeHealth", reply: health("vol"),
		},
		"inaccessible": {
			has: []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH}, method: "NodeGetVolumeHealth",
			reply: health("vol", &csi.VolumeHealth_VolumeHealthEntry{Status: csi.VolumeHealthErrorType_INACCESSIBLE, Reason: "PathsLost", Message: "no path"}),
			want:  []volume.Condition{{Kind: volume.Inaccessible, Reason: "PathsLost", Message: "no path"}},
		},
		"another volume": {
			has: []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH}, method: "NodeGetVolumeHealth", reply: health("other"),
			other: true,
		},
		"abnormal before CSI 1.13": {
			has: []csi.NodeServiceCapability_RPC_Type{nodeVolumeCondition, csi.NodeServiceCapability_RPC_GET_VOLUME_STATS}, method: "NodeGetVolumeStats",
			reply: raw(t, "12 0b 08 01 12 07", "'corrupt"), want: []volume.Condition{{Kind: volume.Abnormal, Message: "corrupt"}},
		},
		"normal before CSI 1.13": {
			has: []csi.NodeServiceCapability_RPC_Type{nodeVolumeCondition, csi.NodeServiceCapability_RPC_GET_VOLUME_STATS}, method: "NodeGetVolumeStats",
			reply: raw(t, "12 00"),
		},
		"statistics without a condition": {
			has: []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_GET_VOLUME_STATS}, fails: volume.ErrNoHealth,
		},
		"no node service": {fails: volume.ErrNoHealth},
	} {
		t.Run(name, func(t *testing.T) {
			d := csiclienttest.Start(t)
			c := connected(t, d)
			if tc.has != nil {
				d.Handle("NodeGetCapabilities", returns(nodeCapabilities(tc.has...), nil))
			}
			if tc.method != "" {
				d.Handle(tc.method, returns(tc.reply, nil))
			}
			for range 2 {
				got, err := c.NodeVolumeHealth(testContext(t), "vol", "/target", "/staging")
				if tc.other && err == nil || !tc.other && !errors.Is(err, tc.fails) {
					t.Errorf("error %v, want %v or, if %v, any", err, tc.fails, tc.other)
				}
				if diff := cmp.Diff(tc.want, got); diff != "" {
					t.Errorf("conditions (-want +got):\n%s", diff)
				}
			}
			if n := len(d.Requests("NodeGetCapabilities")); n != 1 {
				t.Errorf("the capabilities were read %d times, want once", n)
			}
		})
	}
}

func nodeCapabilities(types ...csi.NodeServiceCapability_RPC_Type) *csi.NodeGetCapabilitiesResponse {
	resp := &csi.NodeGetCapabilitiesResponse{}
	for _, t := range types {
		resp.Capabilities = append(resp.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return resp
}
