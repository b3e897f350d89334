package inject

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

// valuesHeader marks a file that inject may overwrite.
const valuesHeader = "# Values for ha-sidecar's chart, written by kubectl ha-sidecar inject."

// values are those of the chart that its roles, its policies and the node monitor depend on.
type values struct {
	Deployment struct {
		Create    bool   `json:"create"`
		Injected  bool   `json:"injected"`
		Namespace string `json:"namespace,omitempty"`
	} `json:"deployment"`
	ServiceAccount struct {
		Create bool   `json:"create"`
		Name   string `json:"name"`
	} `json:"serviceAccount"`
	Driver struct {
		Name string `json:"name"`
	} `json:"driver"`
	Sidecar struct {
		Image struct {
			Repository string `json:"repository"`
			Tag        string `json:"tag,omitempty"`
			Digest     string `json:"digest,omitempty"`
		} `json:"image"`
		Controllers []string `json:"controllers"`
		HTTPPort    int32    `json:"httpPort,omitempty"`
		ExtraArgs   []string `json:"extraArgs,omitempty"`
	} `json:"sidecar"`
	ImagePullSecrets []v1.LocalObjectReference `json:"imagePullSecrets,omitempty"`
	Failover         struct {
		Mode  string `json:"mode,omitempty"`
		Fence string `json:"fence,omitempty"`
		Scope string `json:"scope,omitempty"`
	} `json:"failover,omitzero"`
	Provisioner struct {
		Capacity           bool `json:"capacity,omitempty"`
		CapacityOwnerLevel *int `json:"capacityOwnerLevel,omitempty"`
		NodeDeployment     struct {
			Enabled bool `json:"enabled"`
		} `json:"nodeDeployment,omitzero"`
	} `json:"provisioner,omitzero"`
	RBAC struct {
		AdmissionPolicy bool `json:"admissionPolicy"`
		// FinishMoves is false, so that only enforce may delete pods.
		FinishMoves bool `json:"finishMoves"`
	} `json:"rbac"`
	NodeMonitor struct {
		Enabled      bool   `json:"enabled"`
		KubeletDir   string `json:"kubeletDir,omitempty"`
		DriverSocket string `json:"driverSocket,omitempty"`
	} `json:"nodeMonitor"`
	Monitoring struct {
		PodMonitor struct {
			Selector map[string]string `json:"selector"`
		} `json:"podMonitor"`
	} `json:"monitoring,omitzero"`
}

// values derives the chart's values from ha-sidecar's final flags, so that the roles fit the container.
func (p *plan) values() (v values) {
	v.Deployment.Injected, v.Deployment.Namespace = true, p.namespace
	v.ServiceAccount.Name, v.Driver.Name = p.target.account(), p.driver
	v.Sidecar.Image.Repository, v.Sidecar.Image.Tag, v.Sidecar.Image.Digest = release.SplitImage(p.image)
	v.Sidecar.Controllers, v.Sidecar.HTTPPort = strings.Split(p.flags.valueOr("controllers", "*"), ","), p.flags.port()
	if gates := p.flags["feature-gates"]; strings.Contains(gates, "CrossNamespaceVolumeDataSource") {
		v.Sidecar.ExtraArgs = []string{"--feature-gates=" + gates} // the provisioner's role depends on it
	}
	v.ImagePullSecrets = p.target.pod().ImagePullSecrets
	v.Failover.Mode, v.Failover.Fence, v.Failover.Scope = p.flags["failover-mode"], p.flags["fence"], p.flags["failover-scope"]
	if v.Provisioner.Capacity = p.flags.isOn("enable-capacity"); v.Provisioner.Capacity {
		level, _ := strconv.Atoi(p.flags.valueOr("capacity-ownerref-level", "1")) // checkFlags has parsed it
		v.Provisioner.CapacityOwnerLevel = &level
	}
	v.Provisioner.NodeDeployment.Enabled = p.flags.isOn("node-deployment")
	v.RBAC.AdmissionPolicy = p.whyNoPolicies() == ""
	v.NodeMonitor.Enabled = p.whyNoFailover() == ""
	if plugins := filter(p.nodePlugins(p.driver), (*workload).runsOnLinux); v.NodeMonitor.Enabled && len(plugins) > 0 {
		v.NodeMonitor.KubeletDir = plugins[0].kubeletDir()
		sockets := prefer(plugins[0].nodeSockets(), func(socket string) bool { return strings.Contains(socket, "/"+p.driver+"/") })
		if len(sockets) == 1 && strings.HasPrefix(sockets[0], v.NodeMonitor.KubeletDir+"/") {
			v.NodeMonitor.DriverSocket = sockets[0]
		}
	}
	if selector := p.target.Spec.Selector; selector != nil {
		v.Monitoring.PodMonitor.Selector = selector.MatchLabels
	}
	return v
}

func (p *plan) valuesText() (string, error) {
	text, err := yaml.Marshal(p.values())
	return valuesHeader + "\n# Put your own values into a second file.\n" + string(text), err
}

// writeValues writes the file of --values. It refuses to overwrite a user's own values, since Helm's flag of that name
// reads a file.
func writeValues(file, text string) error {
	if info, err := os.Stat(file); err == nil && info.Size() > 0 {
		old, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("--values: %w", err)
		}
		if !bytes.HasPrefix(old, []byte(valuesHeader)) {
			return fmt.Errorf("--values=%s names the file to write, but that file exists and is not from inject; choose another name", file)
		}
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return fmt.Errorf("--values: %w", err)
	}
	return nil
}
