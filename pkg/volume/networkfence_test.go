package volume

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

func TestNetworkFenceOf(t *testing.T) {
	publish, expand, stage := &v1.SecretReference{Name: "publish"}, &v1.SecretReference{Name: "expand"}, &v1.SecretReference{Name: "stage"}
	cluster := map[string]string{"clusterID": "a", "pool": "p"}
	ip := func(addresses ...string) (list []v1.NodeAddress) {
		list = []v1.NodeAddress{{Type: v1.NodeHostName, Address: "n"}, {Type: v1.NodeExternalIP, Address: "203.0.113.1"}}
		for _, a := range addresses {
			list = append(list, v1.NodeAddress{Type: v1.NodeInternalIP, Address: a})
		}
		return list
	}
	for name, c := range map[string]struct {
		addresses []v1.NodeAddress
		source    v1.CSIPersistentVolumeSource
		want      NetworkFence
		missing   string
	}{
		"both families": {
			addresses: ip("10.0.0.1", "fd00::1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster},
			want: NetworkFence{CIDRs: []string{"10.0.0.1/32", "fd00::1/128"}, Parameters: map[string]string{"clusterID": "a"}},
		},
		"an IPv4 address written as IPv6": {
			addresses: ip("::ffff:10.0.0.1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster},
			want: NetworkFence{CIDRs: []string{"10.0.0.1/32"}, Parameters: map[string]string{"clusterID": "a"}},
		},
		"the secret to publish": {
			addresses: ip("10.0.0.1"),
			source:    v1.CSIPersistentVolumeSource{VolumeAttributes: cluster, ControllerPublishSecretRef: publish, ControllerExpandSecretRef: expand, NodeStageSecretRef: stage},
			want:      NetworkFence{CIDRs: []string{"10.0.0.1/32"}, Parameters: map[string]string{"clusterID": "a"}, Secret: publish},
		},
		"the secret to expand": {
			addresses: ip("10.0.0.1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster, ControllerExpandSecretRef: expand, NodeStageSecretRef: stage},
			want: NetworkFence{CIDRs: []string{"10.0.0.1/32"}, Parameters: map[string]string{"clusterID": "a"}, Secret: expand},
		},
		"only node secrets":     {addresses: ip("10.0.0.1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster, NodeStageSecretRef: stage}, missing: "controllerPublishSecretRef"},
		"no cluster":            {addresses: ip("10.0.0.1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: map[string]string{"pool": "p"}}, missing: "volumeAttributes.clusterID"},
		"no address":            {addresses: ip(), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster}, missing: "no InternalIP"},
		"an address of no form": {addresses: ip("10.0.0.1", "node-1"), source: v1.CSIPersistentVolumeSource{VolumeAttributes: cluster}, missing: `"node-1"`},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := NetworkFenceOf(&v1.Node{Status: v1.NodeStatus{Addresses: c.addresses}}, &c.source)
			if c.missing != "" {
				if err == nil || !strings.Contains(err.Error(), c.missing) {
					t.Errorf("NetworkFenceOf() = %v, %v; want an error on %s", got, err, c.missing)
				}
				return
			}
			if diff := cmp.Diff(c.want, got); err != nil || diff != "" {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
			if !(NetworkFenceRecord{Fences: []NetworkFence{{}, c.want}}).Has(got) || (NetworkFenceRecord{Fences: []NetworkFence{{}}}).Has(got) {
				t.Error("the record does not know its fence")
			}
		})
	}
}
