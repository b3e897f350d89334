package journal

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Status summarizes a journal.
type Status struct {
	// Namespace and Name identify the ConfigMaps. Name lacks the page number.
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Opened is true once this process has acquired the journal. Until then the fields below are zero.
	Opened bool  `json:"opened"`
	Epoch  int64 `json:"epoch"`
	// ConfigMaps counts the pages, including those not created yet.
	ConfigMaps int `json:"configMaps"`
	// Records and Bytes measure the stored records, without pending removals.
	Records int `json:"records"`
	Bytes   int `json:"bytes"`
	// Waiting counts the queued puts.
	Waiting int `json:"waiting"`
}

// Status returns the journal's current size.
func (j *Journal) Status() Status {
	s := Status{Namespace: j.cfg.Namespace, Name: j.cfg.Name}
	select {
	case <-j.opened:
	default:
		return s
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	s.Opened, s.Epoch, s.ConfigMaps, s.Waiting = true, j.epoch, len(j.pages), len(j.puts)
	for key, p := range j.where {
		if !j.removals[key] {
			s.Records++
			s.Bytes += recordBytes(key, p.records[key])
		}
	}
	return s
}

// Unread is an entry that may be a record but is unreadable, because another version wrote it or it was
// edited. It is left unchanged.
type Unread struct {
	Key       string
	ConfigMap v1.ObjectReference
	// Why describes the problem.
	Why string
}

// Unread returns the unreadable entries that Open found, sorted by ConfigMap and key. The journal does not
// validate the values of records.
func (j *Journal) Unread() []Unread {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.unread)
}

// Page returns the ConfigMap that has a record, or nil.
func (j *Journal) Page(key string) *v1.ObjectReference {
	j.mu.Lock()
	defer j.mu.Unlock()
	p := j.where[key]
	if p == nil {
		return nil
	}
	ref := pageRef(j.cfg.Namespace, j.pageName(p.number), p.uid)
	return &ref
}

func pageRef(namespace, name string, uid types.UID) v1.ObjectReference {
	return v1.ObjectReference{APIVersion: "v1", Kind: "ConfigMap", Namespace: namespace, Name: name, UID: uid}
}

// unreadOn lists the unreadable entries of a ConfigMap with the journal's label. cm may be nil.
func unreadOn(cm *v1.ConfigMap, notAPage bool) []Unread {
	if cm == nil {
		return nil
	}
	ref := pageRef(cm.Namespace, cm.Name, cm.UID)
	var unread []Unread
	if notAPage {
		why := "the ConfigMap has the label of the journal and not the name of a page"
		if cm.Annotations[AnnotationUID] == quarantineUID {
			why = "it comes from a backup, or from a copy of the journal, and its operation may have ended long ago"
		}
		for _, key := range slices.Sorted(maps.Keys(cm.Data)) {
			unread = append(unread, Unread{Key: key, ConfigMap: ref, Why: why})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(cm.BinaryData)) {
		unread = append(unread, Unread{Key: key, ConfigMap: ref, Why: "it is binary data"})
	}
	return unread
}
