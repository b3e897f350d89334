package power

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// canary is a password that no error may show.
const canary = "Canary7x"

// installAgents puts programs of these names, which are never run, first in PATH.
func installAgents(t *testing.T, names ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for _, name := range names {
		check(os.WriteFile(filepath.Join(dir, name), nil, 0o700))
	}
	t.Setenv("PATH", dir)
	return dir
}

const twoMachines = `powerOn: false
devices:
  - node: worker-1
    agent: fence_test
    timeout: 90s
    parameters:
      ip: 10.0.0.11
      password: Canary7x
  - node: worker-2
    agent: fence_test
    timeout: 90s
    parameters:
      ip: 10.0.0.12
      password: Canary7x
`

func utf16LE(text string) string {
	encoded := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = append(encoded, byte(unit), byte(unit>>8))
	}
	return string(encoded)
}

func TestFileAsPeopleWriteIt(t *testing.T) {
	agent := filepath.Join(installAgents(t, "fence_test"), "fence_test")
	at := func(ip string) []Device {
		return []Device{{agent: agent, Parameters: map[string]string{"ip": ip, "password": canary}, timeout: 90 * time.Second}}
	}
	want := map[string][]Device{"worker-1": at("10.0.0.11"), "worker-2": at("10.0.0.12")}
	replace := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(twoMachines) }
	for name, content := range map[string]string{
		"plain":            twoMachines,
		"CRLF":             replace("\n", "\r\n"),
		"BOM":              "\ufeff" + twoMachines,
		"PowerShell":       utf16LE(replace("\n", "\r\n")),
		"no final newline": strings.TrimSpace(twoMachines),
		"markers":          "# rack 4\n---\n" + twoMachines + "---\n",
		"blanks and tabs":  replace(": ", ":\t", "\n", "  \n\n"),
		"comments":         replace("\n", " # note\n"),
		"other spellings":  replace("worker", "Worker", "false", "No", "90s", "1M30S", "fence_test", agent),
		"JSON": `{"powerOn":false,"devices":[
	{"node":"worker-1","agent":"fence_test","timeout":"90s","parameters":{"ip":"10.0.0.11","password":"Canary7x"}},
	{"node":"worker-2","agent":"fence_test","timeout":"90s","parameters":{"ip":"10.0.0.12","password":"Canary7x"}}]}`,
		"anchors": `powerOn: false
devices:
- &first
  node: worker-1
  agent: fence_test
  timeout: 90s
  parameters: &bmc {ip: 10.0.0.11, password: &password Canary7x}
- <<: *first
  node: worker-2
  parameters: {<<: *bmc, ip: 10.0.0.12, password: *password}`,
	} {
		if f, err := ParseFile([]byte(content)); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if f.PowerOn || !reflect.DeepEqual(f.ByName, want) {
			t.Errorf("%s: powerOn %v, devices %#v", name, f.PowerOn, f.ByName)
		}
	}
}

func TestDefaultsOfTheFile(t *testing.T) {
	installAgents(t, "fence_test")
	if f := must(ParseFile([]byte("devices: [{node: n1, agent: fence_test}]"))); !f.PowerOn || f.ByName["n1"][0].timeout != time.Minute {
		t.Errorf("powerOn %v, timeout %v", f.PowerOn, f.ByName["n1"][0].timeout)
	}
}

// withParameter has the line as its sixth.
func withParameter(line string) string {
	return "devices:\n- node: n1\n  agent: fence_test\n  parameters:\n    username: " + canary + "\n    " + line + "\n"
}

func TestValuesAreTakenAsWritten(t *testing.T) {
	installAgents(t, "fence_test")
	values := map[string]string{`'it''s #1: *&!'`: `it's #1: *&!`, `"a\\b\"c"`: `a\b"c`, `"null"`: "null", `'{{id}}'`: "{{id}}", "!!str 12": "12"}
	for _, plain := range []string{"0123", "1e3", "0x1F", "1_000", "1.10", "no", "2001-01-01", "12:30", "a#b", "a=b", "p@$$w0rd!", `a\n`, "pässwörd", "two words", "a,b"} {
		values[plain] = plain
	}
	for written, want := range values {
		if f, err := ParseFile([]byte(withParameter("password: " + written))); err != nil {
			t.Errorf("%s: %v", written, err)
		} else if got := f.ByName["n1"][0].Parameters["password"]; got != want {
			t.Errorf("%s is read as %q", written, got)
		}
	}
}

// wantRefused requires an error with the line and the cause, and without a value.
func wantRefused(t *testing.T, content string, line int, cause string) {
	t.Helper()
	path := writeTemp(t, content)
	err := CheckFile(path)
	if err == nil || !strings.HasPrefix(err.Error(), fmt.Sprint(path, ": line ", line)) || !strings.Contains(err.Error(), cause) || strings.Contains(strings.ToLower(err.Error()), strings.ToLower(canary)) {
		t.Errorf("error %v, want line %d and %q, and no password, for\n%s", err, line, cause, content)
	}
}

func TestBadFileIsRefusedWithItsLine(t *testing.T) {
	installAgents(t, "fence_test")
	const entry, template = "devices:\n- node: n1\n  agent: fence_test\n", "devices:\n- agent: fence_test\n  providerID: "
	for _, tc := range []struct {
		content string
		line    int
		cause   string
	}{
		{"", 1, "empty"},
		{"# later\n", 1, "empty"},
		{canary, 1, "KEY: VALUE"},
		{"\xff" + canary, 1, "UTF-8"},
		{"- node: n1", 1, `a line "devices:" above it`},
		{"powerOn: true", 1, "devices must be a list"},
		{"\ndevices:\n  node: n1", 3, "devices must be a list"},
		{"devices: &all [*all]", 1, "KEY: VALUE"},
		{entry + "poweron: false", 4, "the keys here are powerOn, devices"},
		{entry + "powerOn: " + canary, 4, "true or false"},
		{entry + "---\n" + entry, 4, "second document"},
		{"devices:\n\t- node: n1", 2, "indentation"},
		{entry + "  password: " + canary, 4, "unknown key"},
		{entry + "  node: n2", 2, "each key once"},
		{entry + "  providerID: a", 2, "either node or providerID"},
		{entry + "- agent: fence_test", 4, "either node or providerID"},
		{entry + "- node: n2", 4, "needs an agent"},
		{entry + "- {node: n2, agent: fence_test password=" + canary + "}", 4, "not installed"},
		{entry + "- {node: 'worker-*', agent: fence_test}", 4, "name of one Node"},
		{entry + "- {node: n2, agent: fence_test}", 4, "n1 and n2 have the same device"},
		{entry + "requireProof: " + canary, 4, "requireProof must be true or false"},
		{entry + "delay: 300", 4, "have a unit"},
		{entry + "delay: -1m", 4, "at least 0s"},
		{entry + "maxOffsPerHour: 0", 4, "at least 1"},
		{entry + "maxOffsPerHour: 20%", 4, "whole number"},
		{entry + "  outlet: 7", 4, "outlet must be true or false"},
		{entry + "  localDisks: true", 4, "kept, erased or expendable"},
		{entry + "  timeout: 60", 4, "have a unit"},
		{entry + "  timeout: 10ms", 4, "at least 1s"},
		{entry + "  parameters: password=" + canary, 4, "KEY: VALUE"},
		{entry + "  parameters: [password=" + canary + "]", 4, "KEY: VALUE"},
		{entry + "  parameters: {password:" + canary + "}", 4, "blank after the colon"},
		{entry + "  parameters: {password: a," + canary + "}", 4, "in quotes"},
		{entry + "  parameters: {plug: '{{id}}'}", 2, "needs an entry with providerID"},
		{template + "test://n1", 3, "needs a placeholder"},
		{template + "test://{{id}}", 3, "all nodes would have one device"},
		{template + "test://{{id}}\n  parameters: {password: '{{id}}'}", 3, "all nodes would have one device"},
		{template + "test://{{id}}\n  parameters: {plug: '{{name}}'}", 3, "that providerID does not have"},
		{template + "test://{{id}}\n  parameters: {plug: {{id}}}", 4, "in quotes"},
	} {
		wantRefused(t, tc.content, tc.line, tc.cause)
	}
}

func TestValueThatWouldBeMisreadIsRefused(t *testing.T) {
	installAgents(t, "fence_test")
	for _, value := range []string{"", "''", "null", "~", "#" + canary, "*" + canary, "&" + canary, "!" + canary, "!" + canary + " x", "@" + canary, "%" + canary, "[" + canary + "]", canary + ": x"} {
		wantRefused(t, withParameter("password: "+value), 6, "quotes")
	}
	for _, value := range []string{`"Canary7x\naction=reboot"`, "|\n      Canary7x", `"Canary7x "`, `'"Canary7x"'`} {
		wantRefused(t, withParameter("password: "+value), 6, "an agent cannot read")
	}
	wantRefused(t, withParameter(`"action=reboot #": `+canary), 6, "name may only have")
	wantRefused(t, withParameter("login: "+canary), 5, "under two names")
}

func TestBackslashInDoubleQuotesIsNamed(t *testing.T) {
	installAgents(t, "fence_test")
	for _, value := range []string{`"CORP\admin"`, `"CORP\sam"`, `"CORP\user"`, `"CORP\Nick"`, `"CORP\Paul"`, `"CORP\Lisa"`, `"CORP\_svc"`} {
		wantRefused(t, withParameter("password: "+value), 6, "backslash in single quotes")
	}
}

func TestAgentIsNotKilledWhileItWaitsAsAsked(t *testing.T) {
	installAgents(t, "fence_test")
	for line, want := range map[string]time.Duration{"power_timeout: 120": 3 * time.Minute, "delay: 120": 3 * time.Minute, "power-wait: 4": time.Minute, "delay: soon": time.Minute} {
		if got := must(ParseFile([]byte(withParameter(line)))).ByName["n1"][0].timeout; got != want {
			t.Errorf("%s: timeout %v, want %v", line, got, want)
		}
	}
}

func TestOutletsOfANodeAreOneMethod(t *testing.T) {
	installAgents(t, "fence_apc_snmp", "fence_ipmilan", "script")
	f := must(ParseFile([]byte(`devices:
- {node: n1, agent: fence_apc_snmp, parameters: {ip: a, plug: 7}}
- {node: n1, agent: fence_ipmilan, parameters: {ip: bmc}}
- {node: n1, agent: script, outlet: Yes}
- {node: n1, agent: fence_apc_snmp, outlet: "false", parameters: {ip: ups, plug: 1}}`)))
	if got, want := fmt.Sprint(MethodsOf(f.ByName["n1"])), "[fence_apc_snmp (2 outlets) fence_ipmilan fence_apc_snmp]"; got != want {
		t.Errorf("methods %s, want %s", got, want)
	}
}

func TestMountedAgentOfAPowerStripIsAnOutlet(t *testing.T) {
	agents := []string{"fence_shelly_gen2", "fence_eaton_ssh", "fence_epsr2"}
	dir := installAgents(t, agents...)
	for _, agent := range agents {
		f := must(ParseFile([]byte("devices: [{node: n1, agent: " + filepath.Join(dir, agent) + "}]")))
		if !f.ByName["n1"][0].Outlet {
			t.Errorf("%s does not count as an outlet", agent)
		}
	}
}

func TestAgentThatTheImageLacksMustBeMounted(t *testing.T) {
	installAgents(t)
	for agent, cause := range map[string]string{
		"fence_shelly_gen2": "lacks it too; mount it",
		"fence_misspelt":    "use the image with the fence agents",
	} {
		wantRefused(t, "devices:\n- node: n1\n  agent: "+agent, 3, cause)
	}
}

func TestUnsafeParameterIsRefused(t *testing.T) {
	installAgents(t, "fence_test")
	for cause, lines := range map[string][]string{
		"change what the agent does": {"action: reboot", "Action: reboot", "option: reboot", "help: 1", "version: 1"},
		"running machine as off":     {"missing_as_off: 1", "missing-as-off: 0", "network_fencing: 1", "baremetalsolution: 1"},
		"print credentials":          {"verbose: 1", "verbose-level: 2", "debug_file: /tmp/log", "boto3_debug: 1"},
		"several machines":           {"plug: 1,2", "port: a,b", "plug_separator: x"},
		"check of certificates":      {"ssl_insecure: false", "ssl-insecure: 0"},
	} {
		for _, line := range lines {
			wantRefused(t, withParameter(line), 6, cause)
		}
	}
	check(CheckFile(writeTemp(t, withParameter("ssl_insecure: 1"))))
}

func TestAgentWhoseOffProvesNothingIsRefused(t *testing.T) {
	dir := installAgents(t, "fence_vmware_rest", "fence_amt_ws")
	check(os.Symlink("fence_vmware_rest", filepath.Join(dir, "vcenter")))
	for agent, cause := range map[string]string{
		"fence_vmware_rest": "suspended", "fence_vmware_soap": "suspended", "fence_virsh": "suspended", "fence_amt": "suspended",
		"vcenter": "suspended", filepath.Join(dir, "fence_vmware_rest"): "suspended", "fence_scsi": "does not switch",
	} {
		wantRefused(t, "devices:\n- node: n1\n  agent: "+agent, 3, cause)
	}
	check(CheckFile(writeTemp(t, "devices: [{node: n1, agent: fence_amt_ws}]")))
}

// FuzzParseFile requires a line in each error. A panic fails it too.
func FuzzParseFile(f *testing.F) {
	f.Add("devices:\n- {providerID: \"test://{{id}}\", agent: sh, parameters: {plug: \"{{id}}\"}}\n- {node: n1, agent: sh}")
	f.Add("devices: [&a {<<: *a}]")
	f.Add("---\n---\n")
	f.Fuzz(func(t *testing.T, content string) {
		if _, err := ParseFile([]byte(content)); err != nil && !strings.HasPrefix(err.Error(), "line ") {
			t.Errorf("error without a line: %v", err)
		}
	})
}

func TestFileMayBeAsLargeAsASecret(t *testing.T) {
	const start = "devices: []\n#"
	path := filepath.Join(t.TempDir(), "power.yaml")
	content := start + strings.Repeat("x", 1<<20-len(start))
	check(os.WriteFile(path, []byte(content), 0o600))
	if err := CheckFile(path); err != nil {
		t.Errorf("a file of 1 MiB is refused: %v", err)
	}
	check(os.WriteFile(path, []byte(content+"x"), 0o600))
	if err := CheckFile(path); err == nil || !strings.Contains(err.Error(), "larger than 1 MiB") {
		t.Errorf("with one byte more, the error is %v", err)
	}
}
