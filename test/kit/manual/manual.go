// Package manual runs the commands of docs/sidecar/install.md on a rig, with the real Helm, kubectl and plugin.
package manual

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// DriverRelease is the name of the driver's release.
	DriverRelease = "sim"
	// OurRelease is the name that inject proposes for the release of ha-sidecar's chart.
	OurRelease = "ha-sidecar-sim-csi-ha-sidecar-io"
	// OurChart is relative to the repository's root, where all commands run.
	OurChart = "deploy/kubernetes/ha-sidecar"
)

// Helm is a major version of Helm.
type Helm struct {
	// Name is for the name of a subtest.
	Name string

	// program is in bin/.
	program string
	// plugin is the folder of a plugin that the post-renderer needs, if any.
	plugin string
	// postRenderer are the flags that make inject the post-renderer.
	postRenderer []string
}

// Helms are the versions that the manual has commands for.
var Helms = []Helm{
	{Name: "helm3", program: "helm3", postRenderer: []string{"--post-renderer=kubectl-ha_sidecar", "--post-renderer-args=inject"}},
	{Name: "helm4", program: "helm", plugin: "deploy/helm-plugin", postRenderer: []string{"--post-renderer=ha-sidecar"}},
}

// User is an administrator who has one version of Helm, and works in rig.SidecarNamespace.
type User struct {
	helm Helm
	// root is the repository's root.
	root string
	env  []string
}

// NewUser prepares the tools as the manual says. They keep their files below home.
func NewUser(ctx context.Context, r *rig.Rig, helm Helm, home string) (*User, error) {
	root, err := rig.Root()
	if err != nil {
		return nil, err
	}

	u := &User{helm: helm, root: root, env: append(os.Environ(),
		"PATH="+filepath.Join(root, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"),
		"KUBECONFIG="+r.Cluster.Kubeconfig(),
		"KUBECACHEDIR="+filepath.Join(home, "kubectl"),
		"HELM_CACHE_HOME="+filepath.Join(home, "cache"),
		"HELM_CONFIG_HOME="+filepath.Join(home, "config"),
		"HELM_DATA_HOME="+filepath.Join(home, "data"),
		"HELM_PLUGINS="+filepath.Join(home, "data", "plugins"),
	)}
	if helm.plugin == "" {
		return u, nil
	}

	_, err = u.Helm(ctx, "plugin", "install", helm.plugin)
	return u, err
}

// InstallOurChart is the first command. chart is the driver's, flags go to inject, and helmArgs to helm upgrade.
func (u *User) InstallOurChart(ctx context.Context, chart string, flags []string, helmArgs ...string) error {
	driverValues, err := u.Helm(ctx, "get", "values", DriverRelease, "-o", "yaml")
	if err != nil {
		return err
	}

	template := []string{"template", DriverRelease, chart, "-n", rig.SidecarNamespace, "-f", "-", "--validate", "--is-upgrade", "--no-hooks"}
	manifest, err := u.run(ctx, driverValues, u.helm.program, template)
	if err != nil {
		return err
	}
	return u.InstallOurChartFor(ctx, manifest, flags, helmArgs...)
}

// InstallOurChartFor is the first command from inject on, with the driver's manifests from any source.
func (u *User) InstallOurChartFor(ctx context.Context, manifest string, flags []string, helmArgs ...string) error {
	values, err := u.run(ctx, manifest, "localcluster", slices.Concat([]string{"kubectl", "ha-sidecar", "inject"}, flags, []string{"-o", "values"}))
	if err != nil {
		return err
	}

	upgrade := []string{"upgrade", "--install", OurRelease, OurChart, "-n", rig.SidecarNamespace, "--reset-then-reuse-values", "-f", "-"}
	_, err = u.run(ctx, values, u.helm.program, append(upgrade, helmArgs...))
	return err
}

// Inject is the second command, without the wait for the rollout. flags go to inject, and helmArgs to helm upgrade.
func (u *User) Inject(ctx context.Context, chart string, flags []string, helmArgs ...string) error {
	args := slices.Concat(helmArgs, u.helm.postRenderer)
	for _, flag := range flags {
		args = append(args, "--post-renderer-args="+flag)
	}
	return u.UpgradeDriver(ctx, chart, args...)
}

// UpgradeDriver upgrades the driver's release. Unless helmArgs have a post-renderer, that is the way back.
func (u *User) UpgradeDriver(ctx context.Context, chart string, helmArgs ...string) error {
	_, err := u.Helm(ctx, append([]string{"upgrade", DriverRelease, chart, "--reset-then-reuse-values"}, helmArgs...)...)
	return err
}

// Helm runs a command of Helm, and returns its standard output.
func (u *User) Helm(ctx context.Context, args ...string) (string, error) {
	return u.run(ctx, "", u.helm.program, slices.Concat(args, []string{"-n", rig.SidecarNamespace}))
}

// Kubectl runs a command of kubectl, and returns its standard output.
func (u *User) Kubectl(ctx context.Context, args ...string) (string, error) {
	return u.run(ctx, "", "localcluster", slices.Concat([]string{"kubectl"}, args, []string{"-n", rig.SidecarNamespace}))
}

// run runs a program of bin/. Its error has all that the program printed on standard error.
func (u *User) run(ctx context.Context, stdin, program string, args []string) (string, error) {
	path, err := rig.Program(program)
	if err != nil {
		return "", err
	}

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir = u.root
	cmd.Env = u.env
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return string(out), &Error{Command: program + " " + strings.Join(args, " "), Stderr: strings.TrimSpace(stderr.String()), cause: err}
	}
	return string(out), nil
}

// Error is the failure of a command.
type Error struct {
	Command string
	// Stderr is what the user reads.
	Stderr string

	cause error
}

func (e *Error) Error() string { return fmt.Sprintf("%s: %v: %s", e.Command, e.cause, e.Stderr) }

// Unwrap returns the error of package exec.
func (e *Error) Unwrap() error { return e.cause }
