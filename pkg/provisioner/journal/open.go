package journal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"
)

// Open acquires the journal by rewriting all pages with a new epoch, and returns the records. Call it while
// holding the lease. It stops at the first error, and may be retried.
func (j *Journal) Open(ctx context.Context) (map[string]string, error) {
	list, err := j.list(ctx)
	if err != nil {
		return nil, err
	}
	pages := map[int]*page{}
	epoch, outlasting := int64(0), time.Duration(0)
	var unread []Unread
	for i := range list.Items {
		cm := &list.Items[i]
		number, ok := j.pageNumber(cm.Name)
		unread = append(unread, unreadOn(cm, !ok)...)
		if !ok {
			continue
		}
		if restored(cm) {
			kept, err := j.quarantine(ctx, cm)
			if err != nil {
				return nil, err
			}
			unread = append(unread, unreadOn(kept, true)...)
		}
		epoch, outlasting = max(epoch, epochOf(cm)), max(outlasting, outlastOf(cm))
		pages[number] = pageOf(number, cm)
	}
	// The first page stores the epoch, so it must exist.
	if pages[0] == nil {
		pages[0] = &page{}
	}
	slices.SortFunc(unread, func(a, b Unread) int {
		return cmp.Or(cmp.Compare(a.ConfigMap.Name, b.ConfigMap.Name), cmp.Compare(a.Key, b.Key))
	})
	j.begin(epoch+1, outlasting, unread)
	for _, number := range slices.Sorted(maps.Keys(pages)) {
		p := pages[number]
		j.addPage(p)
		if err := j.acquire(ctx, p); err != nil {
			return nil, err
		}
	}
	// The earlier holder could add pages until we acquired the first one.
	if list, err = j.list(ctx); err != nil {
		return nil, err
	}
	for i := range list.Items {
		if number, ok := j.pageNumber(list.Items[i].Name); ok && pages[number] == nil {
			return j.Open(ctx)
		}
	}
	j.openOnce.Do(func() { close(j.opened) })
	return j.Records(), nil
}

func (j *Journal) list(ctx context.Context) (*v1.ConfigMapList, error) {
	selector := labels.SelectorFromSet(labels.Set{LabelJournal: labelValue(j.cfg.Name)})
	list, err := j.cfg.Client.CoreV1().ConfigMaps(j.cfg.Namespace).List(ctx, metav1.ListOptions{LabelSelector: selector.String()})
	if err != nil {
		return nil, j.explain("reading", j.cfg.Name, err)
	}
	return list, nil
}

func pageOf(number int, cm *v1.ConfigMap) *page {
	p := &page{number: number, version: cm.ResourceVersion, uid: cm.UID, holder: cm.Annotations[AnnotationHolder], binary: cm.BinaryData}
	records := cm.Data
	if restored(cm) {
		records = nil // they are quarantined
	}
	p.setRecords(records)
	return p
}

// acquire writes a page with our epoch, including records that an earlier holder adds meanwhile.
func (j *Journal) acquire(ctx context.Context, p *page) error {
	for {
		cm, err := j.send(ctx, p, p.records)
		switch {
		case err == nil:
			j.written(p, cm, p.records)
			return nil
		case apierrors.IsNotFound(err) && p.version != "", apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		default:
			return j.explain("writing", j.pageName(p.number), err)
		}
		fresh, err := j.reread(ctx, p)
		if err != nil {
			return err
		}
		p.version, p.uid, p.binary = fresh.version, fresh.uid, fresh.binary
		p.setRecords(fresh.records)
	}
}

// reread fetches a page and checks its epoch. A deleted page is returned with our records and no version, so
// that it is recreated.
func (j *Journal) reread(ctx context.Context, p *page) (*page, error) {
	ctx, cancel := context.WithTimeout(ctx, j.cfg.Timeout)
	defer cancel()
	cm, err := j.cfg.Client.CoreV1().ConfigMaps(j.cfg.Namespace).Get(ctx, j.pageName(p.number), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		klog.FromContext(ctx).Info("Recreating a deleted page of the journal", "configMap", klog.KRef(j.cfg.Namespace, j.pageName(p.number)), "records", len(p.records))
		return &page{number: p.number, records: p.records, binary: p.binary}, nil
	case err != nil:
		return nil, j.explain("reading", j.pageName(p.number), err)
	case restored(cm):
		// The epoch of a restored page is meaningless.
		_, err := j.quarantine(ctx, cm)
		return pageOf(p.number, cm), err
	case epochOf(cm) > j.epoch:
		return nil, fmt.Errorf("%w: ConfigMap %s/%s has epoch %d, ours is %d", ErrTakenOver, cm.Namespace, cm.Name, epochOf(cm), j.epoch)
	}
	return pageOf(p.number, cm), nil
}

// send creates or updates a page, and returns the result. A page is created empty, because its records must be
// written together with its UID.
func (j *Journal) send(ctx context.Context, p *page, records map[string]string) (*v1.ConfigMap, error) {
	ctx, cancel := context.WithTimeout(ctx, j.cfg.Timeout)
	defer cancel()
	pages := j.cfg.Client.CoreV1().ConfigMaps(j.cfg.Namespace)
	stored := p
	if p.version == "" {
		cm, err := pages.Create(ctx, j.configMap(&page{number: p.number}, nil), metav1.CreateOptions{})
		if p.denied = apierrors.IsForbidden(err); err != nil {
			return nil, err
		}
		stored = &page{number: p.number, version: cm.ResourceVersion, uid: cm.UID, binary: p.binary}
	}
	if p.isNew {
		// A new page cannot conflict with a later holder, so check the epoch of the first page.
		if _, err := j.reread(ctx, &page{number: 0}); err != nil {
			return nil, err
		}
		p.isNew = false
	}
	cm, err := pages.Update(ctx, j.configMap(stored, records), metav1.UpdateOptions{})
	if err != nil {
		return nil, err
	}
	return cm, nil
}

// explain adds context and a remedy to an API error.
func (j *Journal) explain(doing, name string, err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%s the journal, ConfigMap %s/%s: %w; allow get, list, create and update of configmaps there", doing, j.cfg.Namespace, name, err)
	}
	return fmt.Errorf("%s the journal, ConfigMap %s/%s: %w", doing, j.cfg.Namespace, name, err)
}
