package power

import (
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// This file has what is known about the agents of ClusterLabs, from their source.

var (
	// suspendsAgents read a machine as off that can resume with its mounts.
	suspendsAgents = regexp.MustCompile(`^fence_(vmware.*|nutanix_ahv|ovm|skalar|vbox|amt|virsh|lpar)$`)
	// fabricAgents cut a machine off without ending its boot, and their "on" reconnects it.
	fabricAgents = regexp.MustCompile(`^fence_(scsi|mpath|brocade|cisco_mds|ifmib|sanbox2|aws_vpc_net|compute|evacuate)$`)
	// outletAgents switch an outlet of a power strip.
	outletAgents = regexp.MustCompile(`^fence_(apc|apc_snmp|tripplite_snmp|cdu|cyberpower_ssh|eaton_snmp|eaton_ssh|emerson|eps|epsr2|ipdu|lindypdu|netio|raritan|raritan_px3|shelly_gen2|wti)$`)
	// unpackagedAgents are not in the package that the Dockerfile installs, which is Debian's fence-agents 4.12.1.
	unpackagedAgents = regexp.MustCompile(`^fence_(amt_ws|eaton_ssh|elfvirt|epsr2|hetzner_cloud|shelly_gen2)$`)
	// erasingAgents stop an instance in a way that discards its local disks.
	erasingAgents = regexp.MustCompile(`^fence_(aws|gce)$`)
)

func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err != nil && !strings.Contains(name, "/") {
		return exec.LookPath("/usr/sbin/" + name)
	}
	return path, err
}

// findAgent returns the path of an agent whose "off" really cuts the power.
func findAgent(name string, forImage bool) (string, error) {
	path, err := lookPath(name)
	target, _ := filepath.EvalSymlinks(path) // empty if there is none

	// A link may give a known agent another name.
	for _, base := range []string{filepath.Base(name), filepath.Base(target)} {
		switch {
		case suspendsAgents.MatchString(base):
			remedy := "use a script that requires the machine to be powered off"
			if strings.HasPrefix(base, "fence_vmware") {
				remedy = "write agent: " + agentspec.VSphere + ", which is built in"
			}
			return "", fmt.Errorf("agent %s reads a suspended machine as off, although it can resume and write; %s", base, remedy)
		case fabricAgents.MatchString(base):
			return "", fmt.Errorf("agent %s does not switch the machine off; use an agent for its power", base)
		}
	}

	namesProgram := strings.HasPrefix(name, "fence_") || strings.HasPrefix(name, "/")
	if forImage && namesProgram {
		return name, nil
	}
	if err != nil && unpackagedAgents.MatchString(name) {
		return "", fmt.Errorf("agent %s is not installed, and the image with the fence agents lacks it too; mount it and give its absolute path (docs/setup/power/script.md#an-agent-that-the-image-lacks)", name)
	}
	if err != nil || forImage {
		return "", fmt.Errorf("the agent is not installed, or not executable; write a built-in one (%s), use the image with the fence agents (cluster.power.image in the chart), or mount your script and give its absolute path",
			strings.Join(agentspec.Names(), ", "))
	}

	return path, nil
}

var aliases = map[string]string{"ipaddr": "ip", "port": "plug", "uuid": "plug", "login": "username", "passwd": "password"}

// canonicalName is the same for all spellings of a parameter.
func canonicalName(name string) string {
	name = strings.ReplaceAll(strings.ToLower(name), "-", "_")
	return cmp.Or(aliases[name], name)
}

// addressParameters name a machine.
var addressParameters = []string{"ip", "ipport", "target", "systems_uri", "plug", "switch", "namespace", "region", "zone", "project", "subscriptionid", "resourcegroup"}

var credentialName = regexp.MustCompile(`pas+w|pass|pwd|secret|token|key|credential|community|hexadecimal_kg`)

func isCredential(name string) bool { return credentialName.MatchString(canonicalName(name)) }

// settingName matches the parameters that set how a device is reached, and not which machine it switches. The keys of
// powerproof.ConfigMapName depend on it, so a change here voids stored test results.
var settingName = regexp.MustCompile(`timeout|wait$|sleep$|_path$|^(ssl|ssh|snmp_|inet[46]_|retry)|` +
	`^(username|delay|quiet|method|auth|cipher|lanplus|privlvl|secure|notls|sudo|use_sudo|identity_file|cmd_prompt|command_prompt|` +
	`redfish_uri|pve_node|pve_node_auto|nodename|vmtype|serviceaccount|msi|cacert|skip_race_check)$`)

// mayNameMachine is true for an unknown parameter, by which a script may choose its machine.
func mayNameMachine(name string) bool { return !isCredential(name) && !settingName.MatchString(name) }

// scriptSettingName is settingName for a script, whose parameters may mean anything. Some must still match: a change
// that cannot correct a failed entry must not put it back in use.
var scriptSettingName = regexp.MustCompile(`timeout|wait$|sleep$|^(ssl|retry)|^(username|delay|quiet|lanplus|cipher|privlvl|cacert)$`)

func mayNameMachineOfScript(name string) bool {
	return !isCredential(name) && !scriptSettingName.MatchString(name)
}

// agentWaits returns how long the parameters let an agent wait during one "off".
func agentWaits(parameters map[string]string) (total time.Duration) {
	for name, value := range parameters {
		if slices.Contains([]string{"delay", "power_wait", "power_timeout"}, canonicalName(name)) {
			wait, _ := time.ParseDuration(value + "s") // the agent refuses what is no number
			total += wait
		}
	}
	return total
}

// whyRefused returns why a parameter must not be used, or "". The text completes the sentence "parameter NAME ...".
// Agents take some parameters as set whatever their value.
func whyRefused(name, value string) string {
	name = canonicalName(name)
	on, isBoolean := booleans[strings.ToLower(value)]
	meansFalse := isBoolean && !on

	switch {
	case slices.Contains([]string{"action", "option", "help", "version"}, name):
		return "would change what the agent does; remove it"
	case slices.Contains([]string{"missing_as_off", "network_fencing", "baremetalsolution"}, name):
		return "makes the agent report a running machine as off; remove it"
	case strings.HasPrefix(name, "verbose"), strings.Contains(name, "debug"):
		return "makes the agent print credentials; remove it"
	case name == "plug_separator", name == "plug" && strings.Contains(value, ","):
		return "would name several machines or outlets; write an entry for each, and outlet: true for those of one machine, which are then switched together"
	case name == "ssl_insecure" && meansFalse:
		return "switches the check of certificates off whatever its value; remove it"
	}
	return ""
}
