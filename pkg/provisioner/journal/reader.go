package journal

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// pagesAtOnce bounds a list of pages, each of which may be DefaultPageBytes large.
const pagesAtOnce = 50

// Reader reads the journals of other processes. It uses live reads, so it sees every acknowledged record.
type Reader struct {
	Client    kubernetes.Interface
	Namespace string
	// Name selects the journal of that name, and those whose names start with Name and a dot.
	Name string
	// Except names a journal to skip, usually the caller's own.
	Except string
	// Timeout bounds one request. Zero means DefaultTimeout.
	Timeout time.Duration
}

// Each calls visit with each record and its ConfigMap, until visit returns false. After an error, records may
// have been missed.
func (r Reader) Each(ctx context.Context, visit func(configMap, record string) bool) error {
	next := ""
	for {
		list, err := r.list(ctx, next)
		if err != nil {
			return fmt.Errorf("reading the journals %s of other processes: %w", r.Name, err)
		}

		for i := range list.Items {
			cm := &list.Items[i]
			if !r.reads(cm.Name) {
				continue
			}
			for _, record := range cm.Data {
				if !visit(cm.Name, record) {
					return nil
				}
			}
		}

		next = list.Continue
		if next == "" {
			return nil
		}
	}
}

func (r Reader) list(ctx context.Context, next string) (*v1.ConfigMapList, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.Timeout, DefaultTimeout))
	defer cancel()
	return r.Client.CoreV1().ConfigMaps(r.Namespace).List(ctx, metav1.ListOptions{LabelSelector: LabelJournal, Limit: pagesAtOnce, Continue: next})
}

// reads reports whether a ConfigMap belongs to a selected journal.
func (r Reader) reads(configMap string) bool {
	// Accept an invalid page number too, rather than miss a record.
	of, _, found := strings.CutLast(configMap, "-")
	if !found {
		return false
	}

	if of == r.Except {
		return false
	}
	return of == r.Name || strings.HasPrefix(configMap, r.Name+".")
}
