package power

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func nodeWith(name, providerID string) *v1.Node {
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.NodeSpec{ProviderID: providerID}}
}

func TestDevicesOfANode(t *testing.T) {
	installAgents(t, "fence_test")
	f := must(ParseFile([]byte(`devices:
- {providerID: "a.b://{{zone}}/{{ id }}", agent: fence_test, parameters: {plug: "vm-{{id}}", zone: "{{ zone }}", password: "{{text}}"}}
- {providerID: "a.b://{{unused}}/{{id}}", agent: fence_test, parameters: {ip: "{{id}}.pdu", password_script: "/get {{id}}"}}
- {node: named, agent: fence_test, parameters: {ip: bmc}}
- {node: named, agent: fence_test, parameters: {ip: pdu}}`)))
	for _, tc := range []struct{ node, providerID, want string }{
		{"n1", "a.b://z1/i-0a", "[map[password:{{text}} plug:vm-i-0a zone:z1] map[ip:i-0a.pdu password_script:/get i-0a]]"},
		{"n2", "a.b://z2/7", "[map[password:{{text}} plug:vm-7 zone:z2] map[ip:7.pdu password_script:/get 7]]"},
		{"named", "a.b://z1/i-0a", "[map[ip:bmc] map[ip:pdu]]"},
		{"none", "", "[]"},
		{"the dot is text", "axb://z1/7", "[]"},
		{"prefix", "xa.b://z1/7", "[]"},
		{"path", "a.b://z1/7/8", "[]"},
		{"list", "a.b://z1/7,8", "[]"},
		{"option", "a.b://z1/-7", "[]"},
		{"second line", "a.b://z1/7\naction=reboot", "[]"},
	} {
		var got []map[string]string
		for _, d := range f.DevicesOf(nodeWith(tc.node, tc.providerID)) {
			got = append(got, d.Parameters)
		}
		if fmt.Sprint(got) != tc.want {
			t.Errorf("%s: devices %v, want %s", tc.node, got, tc.want)
		}
	}
}

func TestSharedDevice(t *testing.T) {
	installAgents(t, "fence_test", "fence_other", "script", "other")
	for _, tc := range []struct {
		// named is the device of n1. n2 has its device from the template, and the ID 7.
		named, template string
		want            bool
	}{
		{"fence_test, parameters: {ip: pdu, plug: 7}", "fence_test, parameters: {ip: pdu, plug: '{{id}}'}", true},
		{"fence_other, parameters: {ipaddr: PDU, port: 7, password: a}", "fence_test, parameters: {ip: pdu, plug: '{{id}}', password: b}", true},
		{"fence_test, parameters: {ip: pdu, plug: 8}", "fence_test, parameters: {ip: pdu, plug: '{{id}}'}", false},
		{"fence_test, parameters: {ip: bmc7, ipport: 624}", "fence_test, parameters: {ip: 'bmc{{id}}', ipport: 623}", false},
		{"fence_test, parameters: {ip: bmc7, login: a, lanplus: 1}", "fence_test, parameters: {ip: 'bmc{{id}}', cipher: 3, power_wait: 4}", true},
		{"fence_test, parameters: {ip: api, vm: 8}", "fence_test, parameters: {ip: api, vm: '{{id}}'}", false},
		{"script, parameters: {ip: api, vm: 7}", "script, parameters: {ip: api, vm: '{{id}}'}", true},
		{"script, parameters: {ip: api, vm: 8}", "script, parameters: {ip: api, vm: '{{id}}'}", false},
		{"other, parameters: {vm: 7}", "script, parameters: {vm: '{{id}}'}", false},
	} {
		f := must(ParseFile(fmt.Appendf(nil, "devices:\n- {node: n1, agent: %s}\n- {node: n1, agent: %[1]s}\n- {providerID: 'test://{{id}}', agent: %s}", tc.named, tc.template)))
		sharers := f.FindSharers([]*v1.Node{nodeWith("n1", ""), nodeWith("n2", "test://7"), nodeWith("n3", "test://9")})
		if got, want := fmt.Sprint(sharers), map[bool]string{true: "map[n1:n2 n2:n1]", false: "map[]"}[tc.want]; got != want {
			t.Errorf("%s and %s: sharers %s, want %s", tc.named, tc.template, got, want)
		}
	}
}
