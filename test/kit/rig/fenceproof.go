package rig

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// ProveFence stores a pass of fence test for a StorageClass, without which status calls its pods unprotected.
func (r *Rig) ProveFence(ctx context.Context, name string, kind classfence.Kind) error {
	return r.storePass(ctx, name, kind, nil)
}

// ProveFenceOf stores a pass for the volumes that are like one, which a ReadWriteMany volume needs.
func (r *Rig) ProveFenceOf(ctx context.Context, pv *v1.PersistentVolume, kind classfence.Kind) error {
	return r.storePass(ctx, pv.Spec.StorageClassName, kind, new(classfence.SortOf(pv)))
}

func (r *Rig) storePass(ctx context.Context, name string, kind classfence.Kind, sort *classfence.Sort) error {
	class, err := r.Client.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading StorageClass %s: %w", name, err)
	}
	return classfence.StoreResult(ctx, r.Client.CoreV1().ConfigMaps(SidecarNamespace), class, kind, classfence.Result{Outcome: classfence.Passed, Sort: sort})
}
