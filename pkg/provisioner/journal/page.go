package journal

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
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
	bytes  int
	// uncertain has the size of each record that was put since its last acknowledged write.
	uncertain map[string]int
	// isNew is true until records are first sent to the page. denied is true if creating it was forbidden.
	isNew, denied bool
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
	p.records, p.bytes = records, 0
	for key, value := range records {
		p.bytes += recordBytes(key, value)
	}
	for key, value := range p.binary {
		p.bytes += len(key) + len(value)
	}
}

// labelValue fits a name into a label.
func labelValue(name string) string {
	if len(validation.IsValidLabelValue(name)) == 0 {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}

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
