package journal

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
)

const (
	// labelNoBackup keeps Velero from saving a page.
	labelNoBackup = "velero.io/exclude-from-backup"
	// quarantineUID is the value of AnnotationUID on a ConfigMap that quarantine created.
	quarantineUID = "restored"
)

// restored reports whether a page's records were written to another ConfigMap: the page comes from a backup or
// is a copy, perhaps from another cluster with the same storage. Those operations may have ended long ago, and
// resuming one would find a volume that is now in use.
func restored(cm *v1.ConfigMap) bool {
	return len(cm.Data) > 0 && cm.Annotations[AnnotationUID] != string(cm.UID)
}

// quarantine copies the records of a restored page to a separate ConfigMap, for an administrator. It returns nil
// if the copy already exists.
func (j *Journal) quarantine(ctx context.Context, cm *v1.ConfigMap) (*v1.ConfigMap, error) {
	ctx, cancel := context.WithTimeout(ctx, j.cfg.Timeout)
	defer cancel()
	kept := &v1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: cm.Namespace, Name: fmt.Sprintf("%s.restored.%.8s", cm.Name, cm.UID), Labels: cm.Labels,
			Annotations: map[string]string{AnnotationUID: quarantineUID},
		},
		Data: cm.Data,
	}
	kept, err := j.cfg.Client.CoreV1().ConfigMaps(cm.Namespace).Create(ctx, kept, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil, nil
	}
	if err != nil {
		return nil, j.explain("quarantining a restored page of", cm.Name, err)
	}
	klog.FromContext(ctx).Info("A page of the journal comes from a backup or is a copy; moved its records to a separate ConfigMap", "configMap", klog.KObj(cm), "movedTo", klog.KObj(kept), "records", len(cm.Data))
	return kept, nil
}
