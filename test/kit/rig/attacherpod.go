package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// AttacherPod is a replica of external-attacher on a virtual node, which a test can freeze.
type AttacherPod struct {
	rig     *Rig
	name    string
	process *os.Process
	api     *Link
}

// StartAttacherPod runs external-attacher with leader election, as a pod that is not restarted. Call Close at the end.
func (r *Rig) StartAttacherPod(ctx context.Context, node string) (*AttacherPod, error) {
	api, err := NewLink(strings.TrimPrefix(r.Cluster.RESTConfig().Host, "https://"), "")
	if err != nil {
		return nil, err
	}
	a := &AttacherPod{rig: r, name: "controller-of-" + node, api: api}
	if err := a.start(ctx, node); err != nil {
		api.Close()
		return nil, fmt.Errorf("starting pod %s: %w", a.name, err)
	}
	return a, nil
}

func (a *AttacherPod) start(ctx context.Context, node string) error {
	r, pidFile := a.rig, a.rig.path(a.name+".pid")
	program, err := Program("csi-attacher")
	if err != nil {
		return err
	}
	kubeconfig, err := a.api.Kubeconfig(r.Cluster.Kubeconfig())
	if err != nil {
		return err
	}
	// The identity in the Lease is the host name, which a virtual node does not set. Kubernetes turns $$ into $.
	script := fmt.Sprintf(`hostname %s && echo $$$$ >%q && exec "$0" "$@" 2>%q`, a.name, pidFile, r.path("logs/"+a.name+".log"))
	args := []string{"--csi-address=" + r.driverSocket(), "--kubeconfig=" + kubeconfig, "--leader-election", "--leader-election-namespace=" + Namespace}
	if _, err := r.Client.CoreV1().Pods(Namespace).Create(ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: a.name}, Spec: v1.PodSpec{
		NodeName: node, RestartPolicy: v1.RestartPolicyNever, AutomountServiceAccountToken: new(false),
		Containers: []v1.Container{{
			Name: "csi-attacher", Image: "none", Command: []string{"unshare", "--uts", "sh", "-c", script, program}, Args: append(args, r.cfg.AttacherArgs...),
		}},
	}}, metav1.CreateOptions{}); err != nil {
		return err
	}
	var pid int
	if err := r.Await(ctx, "its process runs", func() bool {
		content, _ := os.ReadFile(pidFile) // missing at first
		pid, _ = strconv.Atoi(strings.TrimSpace(string(content)))
		return pid > 0
	}); err != nil {
		return err
	}
	a.process, err = os.FindProcess(pid)
	return err
}

// AwaitLeads waits until the replica holds the Lease.
func (a *AttacherPod) AwaitLeads(ctx context.Context) error {
	name := "external-attacher-leader-" + strings.ReplaceAll(Driver, ".", "-")
	return a.rig.Await(ctx, a.name+" leads", func() bool {
		lease, err := a.rig.Client.CoordinationV1().Leases(Namespace).Get(ctx, name, metav1.GetOptions{})
		return err == nil && ptr.Deref(lease.Spec.HolderIdentity, "") == a.name
	})
}

// Freeze suspends the replica.
func (a *AttacherPod) Freeze() error {
	a.api.Freeze()
	return a.process.Signal(syscall.SIGSTOP)
}

// Thaw continues a frozen leader, and waits until it gives up. It reaches the driver but not the API server, so its
// watches lose every race against its timers.
func (a *AttacherPod) Thaw(ctx context.Context) error {
	if err := a.process.Signal(syscall.SIGCONT); err != nil {
		return fmt.Errorf("continuing %s: %w", a.name, err)
	}
	return a.rig.Await(ctx, a.name+" has ended", func() bool { return errors.Is(a.process.Signal(syscall.Signal(0)), os.ErrProcessDone) })
}

// Close ends the replica.
func (a *AttacherPod) Close() {
	_ = a.process.Kill() // it may have ended
	a.api.Close()
}
