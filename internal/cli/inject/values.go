package inject

import (
	"bytes"
	"fmt"
	"os"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

// valuesHeader marks a file that inject may overwrite.
const valuesHeader = "# Values for ha-sidecar's chart, written by kubectl ha-sidecar inject."

// values are those of the chart that follow from the driver's manifests and from inject's flags. The manual has Helm
// reuse a release's earlier values. So a key that can become empty is always written, and one that a user may have
// chosen, such as rbac.admissionPolicy, never is.
type values struct {
	Deployment struct {
		Create    bool   `json:"create"`
		Injected  bool   `json:"injected"`
		Namespace string `json:"namespace,omitempty"`
		// Selector is a text, because Helm would merge a map with the earlier one.
		Selector         string                    `json:"selector"`
		ImagePullSecrets []v1.LocalObjectReference `json:"imagePullSecrets"`
		ImageTest        struct {
			Args []string `json:"args"`
		} `json:"imageTest"`
	} `json:"deployment"`
	ServiceAccount struct {
		Create            bool   `json:"create"`
		Name              string `json:"name"`
		DriverWrites      bool   `json:"driverWrites"`
		DriverPatchesPods bool   `json:"driverPatchesPods"`
	} `json:"serviceAccount"`
	Driver struct {
		Name string `json:"name"`
	} `json:"driver"`
	Sidecar struct {
		Image struct {
			Repository string `json:"repository"`
			Tag        string `json:"tag"`
			Digest     string `json:"digest"`
		} `json:"image"`
		Controllers []string `json:"controllers"`
		HTTPPort    int32    `json:"httpPort,omitempty"`
	} `json:"sidecar"`
	Failover struct {
		Mode         string `json:"mode"`
		Fence        string `json:"fence"`
		Scope        string `json:"scope"`
		RequireProof bool   `json:"requireProof"`
	} `json:"failover"`
	Provisioner struct {
		NodeDeployment struct {
			Enabled bool `json:"enabled"`
		} `json:"nodeDeployment"`
	} `json:"provisioner"`
	NodeMonitor nodeMonitorValues `json:"nodeMonitor,omitzero"`
}

type nodeMonitorValues struct {
	KubeletDir   string `json:"kubeletDir,omitempty"`
	DriverSocket string `json:"driverSocket,omitempty"`
}

// values derives the chart's values from ha-sidecar's final flags.
func (p *plan) values() (v values) {
	v.Deployment.Injected = true
	v.Deployment.Namespace = p.namespace
	v.Deployment.ImageTest.Args = p.flags.withoutVariables().args()
	v.Deployment.ImagePullSecrets = append([]v1.LocalObjectReference{}, p.target.pod().ImagePullSecrets...)
	v.Driver.Name = p.driver

	v.ServiceAccount.Name = p.target.account()
	v.ServiceAccount.DriverWrites = p.whyNoPolicies() != ""
	v.ServiceAccount.DriverPatchesPods = p.roleThatPatchesPods() != ""

	v.Sidecar.Image.Repository, v.Sidecar.Image.Tag, v.Sidecar.Image.Digest = release.SplitImage(p.image)
	v.Sidecar.Controllers = strings.Split(p.flags.valueOr("controllers", "*"), ",")
	v.Sidecar.HTTPPort = p.flags.port()
	v.Provisioner.NodeDeployment.Enabled = p.flags.isOn("node-deployment")

	v.Failover.Mode = p.flags.valueOr("failover-mode", "observe")
	v.Failover.Fence = p.flags.valueOr("fence", "none")
	v.Failover.Scope = p.flags.valueOr("failover-scope", "all")
	v.Failover.RequireProof = p.flags.requiresProof()
	v.NodeMonitor = p.nodeMonitorValues()

	if selector := p.target.Spec.Selector; selector != nil {
		v.Deployment.Selector = labels.Set(selector.MatchLabels).String()
	}
	return v
}

// nodeMonitorValues returns the paths of the host that the driver's node plugin uses, as far as the input shows them.
func (p *plan) nodeMonitorValues() (v nodeMonitorValues) {
	plugins := filter(p.nodePlugins(p.driver), (*workload).runsOnLinux)
	if p.whyNoFailover() != "" || len(plugins) == 0 {
		return v
	}

	v.KubeletDir = plugins[0].kubeletDir()
	sockets := prefer(plugins[0].nodeSockets(), func(socket string) bool { return strings.Contains(socket, "/"+p.driver+"/") })
	if len(sockets) == 1 && strings.HasPrefix(sockets[0], v.KubeletDir+"/") {
		v.DriverSocket = sockets[0]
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
