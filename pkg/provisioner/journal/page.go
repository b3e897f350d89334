package journal

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
)

const (
	// LabelJournal on a ConfigMap names the journal that it is a page of.
	LabelJournal = "ha-sidecar.io/journal"
	// AnnotationEpoch on a page increases with each holder.
	AnnotationEpoch = "ha-sidecar.io/journal-epoch"
	// AnnotationHolder on a page names the process that wrote it last.
	AnnotationHolder = "ha-sidecar.io/journal-holder"
	// annotationOutlast on a page is how long its holders' operations may continue after the last holder has
	// ended. Older releases do not set it.
	annotationOutlast = "ha-sidecar.io/journal-outlast"
	// AnnotationUID on a page is the UID of the ConfigMap itself: see restored.
	AnnotationUID = "ha-sidecar.io/journal-uid"
)

// maxOutlast bounds the value that is read from a page.
const maxOutlast = 24 * time.Hour

// page is the last known state of one ConfigMap.
type page struct {
	number int
	// version is the resourceVersion, or empty if the ConfigMap does not exist yet.
	version string
	// holder is the last writer. It is set only on a freshly read page.
	holder  string
	records map[string]string
	// binary is the page's BinaryData, which this version preserves but never reads.
	binary map[string][]byte
	uid    types.UID
	// bytes is the size of records and binary together.
	bytes int
	// uncertain has the size, by key, of each record that was sent since the page's last acknowledged write.
	// The ConfigMap may have these records.
	uncertain map[string]int
	// isNew is true until records are first sent to the page.
	isNew bool
	// denied is true if creating the ConfigMap was forbidden, for example by a ResourceQuota.
	denied bool
}

func recordBytes(key, value string) int { return len(key) + len(value) }

// changed returns the page's records after a batch.
func (p *page) changed(puts map[string]string, removals map[string]bool) map[string]string {
	records := make(map[string]string, len(p.records)+len(puts))
	for key, value := range p.records {
		if !removals[key] {
			records[key] = value
		}
	}
	maps.Copy(records, puts)
	return records
}

func (p *page) setRecords(records map[string]string) {
	p.records = records
	p.bytes = 0
	for key, value := range records {
		p.bytes += recordBytes(key, value)
	}
	for key, value := range p.binary {
		p.bytes += len(key) + len(value)
	}
}

// labelValue fits a name into a label.
func labelValue(name string) string {
	if len(content.IsLabelValue(name)) == 0 {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}

// configMap returns the ConfigMap for a page with those records. It has the resourceVersion that was last
// seen, so that the write conflicts if another holder has written the page since.
func (j *Journal) configMap(p *page, records map[string]string) *v1.ConfigMap {
	outlast := max(j.cfg.Outlast, j.outlasting-j.cfg.Clock.Since(j.openedAt)).Round(time.Second)
	return &v1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: j.cfg.Namespace, Name: j.pageName(p.number), ResourceVersion: p.version,
			Labels: map[string]string{LabelJournal: labelValue(j.cfg.Name), labelNoBackup: "true"},
			Annotations: map[string]string{
				AnnotationEpoch: strconv.FormatInt(j.epoch, 10), AnnotationHolder: j.holder, AnnotationUID: string(p.uid), annotationOutlast: outlast.String(),
			},
		},
		Data: records, BinaryData: p.binary,
	}
}

func (j *Journal) pageName(number int) string { return fmt.Sprintf("%s-%d", j.cfg.Name, number) }

// pageNumber parses the name of a page.
func (j *Journal) pageNumber(name string) (int, bool) {
	digits, ok := strings.CutPrefix(name, j.cfg.Name+"-")
	if !ok {
		return 0, false
	}

	number, err := strconv.Atoi(digits)
	return number, err == nil && number >= 0 && j.pageName(number) == name
}

// epochOf returns the epoch of a page. An epoch that is invalid or cannot be incremented counts as 0, and is
// overwritten.
func epochOf(cm *v1.ConfigMap) int64 {
	epoch, err := strconv.ParseInt(cm.Annotations[AnnotationEpoch], 10, 64)
	if err != nil || epoch < 0 || epoch == math.MaxInt64 {
		return 0
	}
	return epoch
}

// outlastOf reads annotationOutlast. It returns zero if the value is invalid, or the page is empty or
// restored.
func outlastOf(cm *v1.ConfigMap) time.Duration {
	outlast, err := time.ParseDuration(cm.Annotations[annotationOutlast])
	if err != nil || len(cm.Data) == 0 || restored(cm) {
		return 0
	}
	return min(max(outlast, 0), maxOutlast)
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

func pageRef(namespace, name string, uid types.UID) v1.ObjectReference {
	return v1.ObjectReference{APIVersion: "v1", Kind: "ConfigMap", Namespace: namespace, Name: name, UID: uid}
}

// send creates or updates a page, and returns the result. A page is created empty, because its records must be
// written together with its UID. Without the UID they would seem to come from a backup.
func (j *Journal) send(ctx context.Context, p *page, records map[string]string) (*v1.ConfigMap, error) {
	ctx, cancel := context.WithTimeout(ctx, j.cfg.Timeout)
	defer cancel()
	pages := j.cfg.Client.CoreV1().ConfigMaps(j.cfg.Namespace)

	stored := p
	if p.version == "" {
		cm, err := pages.Create(ctx, j.configMap(&page{number: p.number}, nil), metav1.CreateOptions{})
		p.denied = apierrors.IsForbidden(err)
		if err != nil {
			return nil, err
		}
		stored = &page{number: p.number, version: cm.ResourceVersion, uid: cm.UID, binary: p.binary}
	}

	if p.isNew {
		// The write of a new page cannot conflict with a later holder, who would never read these records. So
		// check the epoch of the first page.
		if _, err := j.reread(ctx, &page{number: 0}); err != nil {
			return nil, err
		}
		p.isNew = false
	}

	return pages.Update(ctx, j.configMap(stored, records), metav1.UpdateOptions{})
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
		// Another process has opened the journal. Writing on would overwrite its records.
		return nil, fmt.Errorf("%w: ConfigMap %s/%s has epoch %d, ours is %d", ErrTakenOver, cm.Namespace, cm.Name, epochOf(cm), j.epoch)
	}
	return pageOf(p.number, cm), nil
}

// isOutdated reports whether a write failed because the ConfigMap was changed, created or deleted since p was
// read.
func isOutdated(p *page, err error) bool {
	deleted := apierrors.IsNotFound(err) && p.version != ""
	return deleted || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err)
}

// explain adds context and a remedy to an API error.
func (j *Journal) explain(doing, name string, err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%s the journal, ConfigMap %s/%s: %w; allow get, list, create and update of configmaps there", doing, j.cfg.Namespace, name, err)
	}
	return fmt.Errorf("%s the journal, ConfigMap %s/%s: %w", doing, j.cfg.Namespace, name, err)
}
