package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/simdriver/control"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/mounts"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

// driverChart is the chart of the simulated driver, which has ha-sidecar's as a subchart.
const driverChart = "deploy/kubernetes/simdriver"

// openStorage controls the driver through its state directory, which outlives its pods.
func (r *Rig) openStorage(context.Context) error {
	store, err := state.New(state.Config{Dir: r.StateDir()})
	if err != nil {
		return err
	}
	handler, err := control.New(control.Config{Store: store, Info: func() control.Info { return control.Info{StateDir: store.Dir()} }})
	if err != nil {
		return err
	}
	r.Driver = simctl.Direct(handler)
	return nil
}

// imageArgs are the flags with which a node runs the images of the installed chart.
func (r *Rig) imageArgs() (args []string, err error) {
	if !r.cfg.Installed {
		return nil, nil
	}
	for _, image := range []string{"ha-sidecar", "simdriver"} {
		program, err := Program(image)
		if err != nil {
			return nil, err
		}
		args = append(args, "--image="+image+"="+program)
	}
	return args, nil
}

// install installs the driver's chart, and waits until its pods work.
func (r *Rig) install(ctx context.Context) error {
	values, err := r.installedValues()
	if err != nil {
		return err
	}
	args := []string{"install", "sim", driverChart, "--kubeconfig", r.Cluster.Kubeconfig(), "--create-namespace", "--output=json", "--set-json", values}
	for _, value := range r.cfg.Values {
		args = append(args, "--set", "ha-sidecar."+value)
	}
	out, err := helm(ctx, args...)
	if err != nil {
		return err
	}
	var release struct {
		Manifest string `json:"manifest"`
	}
	if err := json.Unmarshal(out, &release); err != nil {
		return fmt.Errorf("reading the output of helm install: %w", err)
	}
	if r.chart, err = parseChart([]byte(release.Manifest)); err != nil {
		return err
	}
	return r.AwaitInstalled(ctx)
}

// installedValues are the values that depend on the rig, for helm --set-json.
func (r *Rig) installedValues() (string, error) {
	// All pods share the machine's network, where the default ports may be in use.
	port, err := freePort()
	if err != nil {
		return "", err
	}
	storage := v1.Volume{Name: "storage", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: r.StateDir()}}}
	values, err := json.Marshal(map[string]any{
		"replicas": r.cfg.Replicas, "listenOnPodIP": true, "volumes": []v1.Volume{storage},
		"sidecar":     map[string]any{"httpPort": port, "extraArgs": append([]string{}, r.cfg.SidecarArgs...)},
		"nodeMonitor": map[string]any{"httpPort": port},
	})
	return "ha-sidecar=" + string(values), err
}

// AwaitInstalled waits until all pods of the installed chart are ready, each node has the driver
// and one replica leads.
func (r *Rig) AwaitInstalled(ctx context.Context) error {
	if err := r.Await(ctx, "the chart's pods are ready and one leads", func() bool {
		ready := slices.DeleteFunc(r.InstalledPods(), func(pod *v1.Pod) bool { return !podReady(pod) })
		return len(ready) == r.cfg.Replicas+r.cfg.Nodes && r.LeaderEndpoint() != ""
	}); err != nil {
		return err
	}
	return r.awaitNodes(ctx)
}

// InstalledPods are the pods of the installed chart, by ServiceAccount and node.
func (r *Rig) InstalledPods() (pods []*v1.Pod) {
	for _, obj := range r.Observer.factory.Core().V1().Pods().Informer().GetStore().List() {
		if pod := obj.(*v1.Pod); pod.Namespace == SidecarNamespace {
			pods = append(pods, pod)
		}
	}
	slices.SortFunc(pods, func(a, b *v1.Pod) int {
		return strings.Compare(a.Spec.ServiceAccountName+a.Spec.NodeName, b.Spec.ServiceAccountName+b.Spec.NodeName)
	})
	return pods
}

// LeaderEndpoint is host:port of the installed replica that leads; empty if none does.
func (r *Rig) LeaderEndpoint() string {
	port := strconv.Itoa(int(r.chart.sidecar.Ports[0].ContainerPort))
	for _, pod := range r.InstalledPods() {
		if s := (Sidecar{Endpoint: net.JoinHostPort(pod.Status.PodIP, port)}); podReady(pod) && s.Leads() {
			return s.Endpoint
		}
	}
	return ""
}

// saveLogs copies the logs of the chart's containers on the node to logs/NODE-POD-CONTAINER.log,
// since the agent removes them when it stops.
func (n *Node) saveLogs() error {
	for _, pod := range n.rig.InstalledPods() {
		paths, err := filepath.Glob(n.ContainerLogs(string(pod.UID)))
		if err != nil {
			return fmt.Errorf("finding the logs of pod %s: %w", pod.Name, err)
		}
		for _, path := range paths {
			log, err := os.ReadFile(path)
			to := n.rig.path(fmt.Sprintf("logs/%s-%s-%s.log", n.Name, pod.Name, filepath.Base(filepath.Dir(path))))
			if err := errors.Join(err, os.WriteFile(to, log, 0o600)); err != nil {
				return fmt.Errorf("saving a log of pod %s: %w", pod.Name, err)
			}
		}
	}
	return nil
}

// unmount removes the mounts that a node leaves if it is powered off along with its driver.
func (n *Node) unmount() error {
	var errs []error
	all, err := mounts.List()
	for _, mount := range slices.Backward(all) {
		if strings.HasPrefix(mount.Path+"/", n.path("")+"/") {
			errs = append(errs, mounts.Detach(mount.Path))
		}
	}
	return errors.Join(append(errs, err)...)
}
