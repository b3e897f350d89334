package detachfence

import (
	"context"
	"errors"
	"fmt"
	"io"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/util/retry"
)

// Cleanup removes Finalizer from all attachments, and deletes the ConfigMap. It leaves the pods and the attacher's
// finalizer alone, so a detach that was not acknowledged never looks as if it were.
func Cleanup(ctx context.Context, client kubernetes.Interface, namespace string, out io.Writer) error {
	attachments := client.StorageV1().VolumeAttachments()
	all, err := attachments.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing VolumeAttachments: %w", err)
	}

	var errs []error
	for i := range all.Items {
		va := &all.Items[i]
		if !isPinned(va) {
			continue
		}

		err := retry.RetryOnConflict(retry.DefaultRetry, func() error { return unpinByName(ctx, attachments, va.Name) })
		if err != nil {
			errs = append(errs, err)
			continue
		}

		_, _ = fmt.Fprintf(out, "Released VolumeAttachment %s, whose move is unfinished. Reboot node %s before it uses the volume again.\n", va.Name, va.Spec.NodeName)
	}

	errs = append(errs, deleteKeepOff(ctx, client.CoreV1().ConfigMaps(namespace), out))
	return errors.Join(errs...)
}

// deleteKeepOff names the nodes that the ConfigMap protects, and then deletes it.
func deleteKeepOff(ctx context.Context, client coreclient.ConfigMapInterface, out io.Writer) error {
	keepOff, err := client.Get(ctx, ConfigMap, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}

	// The names are lost with the ConfigMap, and the user would not know which nodes to reboot.
	if err != nil {
		return fmt.Errorf("reading ConfigMap %s: %w", ConfigMap, err)
	}

	nodes := sets.New[string]()
	for _, value := range keepOff.Data {
		if e, _ := parseEntry(value); e.Node != "" {
			nodes.Insert(e.Node)
		}
	}

	for _, node := range sets.List(nodes) {
		_, _ = fmt.Fprintf(out, "A fenced volume may still be mounted on node %s. Reboot the node before it gets another volume.\n", node)
	}

	err = client.Delete(ctx, ConfigMap, metav1.DeleteOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("deleting ConfigMap %s: %w", ConfigMap, err)
	}
	return nil
}

func unpinByName(ctx context.Context, client storageclient.VolumeAttachmentInterface, name string) error {
	va, err := client.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("reading VolumeAttachment %s: %w", name, err)
	}

	return Unpin(ctx, client, va)
}
