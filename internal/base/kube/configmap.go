package kube

import (
	"context"
	"fmt"
	"path"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"
)

// ConfigMap is one that need not exist yet. It stores what must outlive a leader and a Node, where no kubelet can write.
type ConfigMap struct {
	Client coreclient.ConfigMapInterface
	// Namespace is that of Client. It is only for messages, and optional.
	Namespace, Name string
	// Timeout bounds each method, unless it is zero.
	Timeout time.Duration
}

func (c ConfigMap) String() string { return "ConfigMap " + path.Join(c.Namespace, c.Name) }

func (c ConfigMap) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.Timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, c.Timeout)
}

// Read returns the ConfigMap, whose Data is never nil. If there is none, it returns an empty one that Write creates.
func (c ConfigMap) Read(ctx context.Context) (*v1.ConfigMap, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	cm, err := c.Client.Get(ctx, c.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		cm = &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: c.Name}}
	} else if err != nil {
		return nil, fmt.Errorf("reading %s: %w", c, err)
	}

	if cm.Data == nil {
		cm.Data = map[string]string{}
	}
	return cm, nil
}

// Data is Read for a caller that writes nothing.
func (c ConfigMap) Data(ctx context.Context) (map[string]string, error) {
	cm, err := c.Read(ctx)
	if err != nil {
		return nil, err
	}
	return cm.Data, nil
}

// Write stores a result of Read that the caller has changed. It fails if another writer has come between the two, so no
// entry of that writer is lost.
func (c ConfigMap) Write(ctx context.Context, cm *v1.ConfigMap) (err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	if cm.ResourceVersion == "" {
		_, err = c.Client.Create(ctx, cm, metav1.CreateOptions{})
	} else {
		_, err = c.Client.Update(ctx, cm, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", c, err)
	}
	return nil
}

// Update applies change to the current data, and again if another writer was quicker. It writes nothing if change fails.
func (c ConfigMap) Update(ctx context.Context, change func(data map[string]string) error) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	return retry.OnError(retry.DefaultRetry, IsRaced, func() error {
		cm, err := c.Read(ctx)
		if err != nil {
			return err
		}
		if err := change(cm.Data); err != nil {
			return err
		}
		return c.Write(ctx, cm)
	})
}

// IsRaced reports whether a Write has failed because another writer came first.
func IsRaced(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
