package rig

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// BackUpEtcd copies etcd's data for RestoreEtcd. It restarts the control plane, because only a stopped etcd has
// consistent files.
func (r *Rig) BackUpEtcd(ctx context.Context) error {
	return r.whileClusterIsDown(ctx, func() error { return replaceDir(r.etcdBackupDir(), r.etcdDir()) })
}

// RestoreEtcd takes the cluster and its revision back to the last BackUpEtcd. It restarts the control plane and the
// agents of the virtual nodes, as an administrator would. The replicas of ha-sidecar, the driver and a separate
// kube-controller-manager keep running. Rig.Observer is replaced, so nothing else may use the rig meanwhile.
func (r *Rig) RestoreEtcd(ctx context.Context) error {
	for _, n := range r.Nodes {
		n.KillAgent()
	}

	restore := func() error { return replaceDir(r.etcdDir(), r.etcdBackupDir()) }
	if err := r.whileClusterIsDown(ctx, restore); err != nil {
		return err
	}

	// The old watches wait for revisions that etcd has not reached, and would deliver nothing.
	observer, err := newObserver(ctx, r.Client)
	if err != nil {
		return err
	}
	r.Observer.stop()
	r.Observer = observer

	for _, n := range r.Nodes {
		if err := n.StartAgent(ctx); err != nil {
			return err
		}
		if err := r.AwaitHeartbeat(ctx, n.Name); err != nil {
			return err
		}
	}
	return r.awaitNodes(ctx)
}

func (r *Rig) etcdDir() string { return filepath.Join(r.clusterConfig().Dir, "etcd") }

func (r *Rig) etcdBackupDir() string { return r.path("etcd-backup") }

// replaceDir replaces the directory target with a copy of source.
func replaceDir(target, source string) error {
	if err := os.RemoveAll(target); err != nil {
		return err
	}

	if err := os.CopyFS(target, os.DirFS(source)); err != nil {
		return fmt.Errorf("copying %s: %w", source, err)
	}
	return nil
}
