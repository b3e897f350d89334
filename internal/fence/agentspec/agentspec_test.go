package agentspec

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

func valuesOf(pairs string) map[string]string {
	values := map[string]string{}
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

func TestAWrongParameterIsNamedAndNotQuoted(t *testing.T) {
	const login, instance = " username=u@pve password=hunter2", "region=us-gov-west-1 plug=i-0123456789abcdef0"
	for _, c := range []struct{ platform, values, wrong string }{
		{Redfish, "ip=2001:db8::1 ipport=8443" + login, ""},
		{Redfish, "ip=https://u:hunter2@bmc" + login, IP},
		{Redfish, "ip=a,b" + login, IP},
		{Redfish, "ip=a:1 ipport=2" + login, IPPort},
		{Redfish, "ip=a ipport=65536" + login, IPPort},
		{Redfish, "ip=a username=u passwort=hunter2", "passwort"},
		{Redfish, "ip=a username=u", Password},
		{Redfish, "ip=a ssl_insecure=false" + login, SSLInsecure},
		{Redfish, "ip=a ssl_insecure=1 cacert=/ca" + login, SSLInsecure},
		{Proxmox, "ip=a,b:443,[::1] plug=100 token=u@pve!t=hunter2", ""},
		{Proxmox, "ip=a plug=100" + login, ""},
		{Proxmox, "ip=a, plug=100" + login, IP},
		{Proxmox, "ip=a plug=100", Token},
		{Proxmox, "ip=a plug=100 token=hunter2", Token},
		{Proxmox, "ip=a plug=100 token=u@pve!t=hunter2" + login, Token},
		{VSphere, "ip=a plug=420B0194-7D17-98FD-BED3-42E7B8C0234D" + login, ""},
		{VSphere, "ip=a plug=worker-1" + login, Plug},
		{Hetzner, "token=hunter2 plug=7 endpoint=http://127.0.0.1:80/v1", ""},
		{Hetzner, "token=hunter2 plug=7 endpoint=http://example.com", Endpoint},
		{Hetzner, "token=hunter2 plug={{id}}", Plug},
		{AWS, instance, ""},
		{AWS, instance + " secret_key=hunter2", SecretKey},
		{AWS, instance + " region=eu-central-1a", Region},
		{AWS, instance + " power_timeout=1m", PowerTimeout},
	} {
		p, _ := Lookup(c.platform)
		err, refusal := p.Check(valuesOf(c.values)), &ParameterError{}
		if errors.As(err, &refusal) != (c.wrong != "") || refusal.Name != c.wrong || strings.Contains(refusal.Error(), "hunter2") {
			t.Errorf("%s with %s: got %v, want a refusal of %q", c.platform, c.values, err, c.wrong)
		}
	}
}

func TestAPlaceholderIsCheckedLater(t *testing.T) {
	p, _ := Lookup(Hetzner)
	if err := p.CheckTemplate(valuesOf("token=t plug={{id}}"), func(v string) bool { return v == "{{id}}" }); err != nil {
		t.Error(err)
	}
}

func TestEachAddressGetsAPort(t *testing.T) {
	got := Addresses(map[string]string{IP: "a, b:1,::1,[::2]"}, "8006")
	if want := []string{"a:8006", "b:1", "[::1]:8006", "[::2]:8006"}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestAReportIsFoundAmongOtherLines(t *testing.T) {
	want := Report{UUID: "a\nb", MaySwitch: RightDenied, Addresses: []string{"192.0.2.1"}}
	got, err := ParseReport("waiting\n" + want.String() + `error: report: {"destroyed":true}`)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestProviderIDsAreComparedWithinOneCloud(t *testing.T) {
	for _, c := range []struct {
		machine, node string
		same, known   bool
	}{
		{"aws:///z/i-1", "aws:////i-1", true, true},
		{"hcloud://1", "hcloud://11", false, true},
		{"hcloud://1", "k3s://1", false, false},
		{"", "", false, false},
	} {
		if same, known := (Report{ProviderID: c.machine}).CompareProviderID(c.node); same != c.same || known != c.known {
			t.Errorf("%+v: got %t, %t", c, same, known)
		}
	}
}
