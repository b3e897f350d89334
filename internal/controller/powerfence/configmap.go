package powerfence

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
)

// configMap stores what must outlive a leader and a Node, where no kubelet can write.
type configMap struct {
	client          kubernetes.Interface
	namespace, name string
}

func (s configMap) String() string { return "ConfigMap " + s.namespace + "/" + s.name }

// read returns the data of the ConfigMap, or nil if that does not exist.
func (s configMap) read(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	stored, err := s.client.CoreV1().ConfigMaps(s.namespace).Get(ctx, s.name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading %s: %w", s, err)
	}
	return stored.Data, nil
}

// update applies change to the current data, and writes nothing if change fails.
func (s configMap) update(ctx context.Context, change func(data map[string]string) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	client := s.client.CoreV1().ConfigMaps(s.namespace)
	raced := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	err := retry.OnError(retry.DefaultRetry, raced, func() error {
		stored, err := client.Get(ctx, s.name, metav1.GetOptions{})
		missing := apierrors.IsNotFound(err)
		if missing {
			stored = &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: s.name}}
		} else if err != nil {
			return err
		}
		if stored.Data == nil {
			stored.Data = map[string]string{}
		}

		if err := change(stored.Data); err != nil {
			return err
		}

		if missing {
			_, err = client.Create(ctx, stored, metav1.CreateOptions{})
		} else {
			_, err = client.Update(ctx, stored, metav1.UpdateOptions{})
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("writing %s: %w", s, err)
	}
	return nil
}
