package budget

import (
	"maps"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"
)

// verifiedSuffix marks a second key of a boot, once its machine was verified to be off. The limit counts attempts.
const verifiedSuffix = ".verified"

// minOffsPerHour is the default limit, unless more nodes than that may fail at once.
const minOffsPerHour = 3

// OffsPerHour returns the default limit of Offs in a cluster of so many nodes.
func OffsPerHour(maxFailing, maxSilent intstr.IntOrString, nodes int) int {
	return max(minOffsPerHour, nodeLimit(maxFailing, nodes), nodeLimit(maxSilent, nodes))
}

// Offs counts the boots that were switched off within an hour, as times in RFC 3339 by a key of the boot. A fence does
// not wait until its own is stored, so that a quota or a webhook cannot block it. It is safe for concurrent use.
type Offs struct {
	mu sync.Mutex

	// stored has the entries as they were last read, and unsaved has those that no read has shown yet.
	stored, unsaved map[string]string
}

// DropExpired removes the times that are over an hour old, or unreadable.
func DropExpired(offs map[string]string, now time.Time) {
	maps.DeleteFunc(offs, func(_, value string) bool {
		at, err := time.Parse(time.RFC3339, value)
		return err != nil || now.Sub(at).Abs() >= time.Hour
	})
}

// Has reports whether a boot is counted.
func (o *Offs) Has(boot string, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.attempts(now)[boot] != ""
}

// Allows reports whether a boot is counted already, or one more may be.
func (o *Offs) Allows(boot string, limit int, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := o.attempts(now)
	return all[boot] != "" || len(all) < limit
}

// Charge counts a boot if Allows is true, and reports whether it is.
func (o *Offs) Charge(boot string, limit int, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch all := o.attempts(now); {
	case all[boot] != "":
		return true
	case len(all) >= limit:
		return false
	}
	o.add(boot, now)
	return true
}

// NoteVerified ignores a machine that was found off without an attempt.
func (o *Offs) NoteVerified(boot string, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.attempts(now)[boot] != "" {
		o.add(boot+verifiedSuffix, now)
	}
}

// CountVerified returns how many of the attempts have succeeded.
func (o *Offs) CountVerified(now time.Time) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.entries(now)) - len(o.attempts(now))
}

// SetStored keeps an unsaved power-off until a read has shown it.
func (o *Offs) SetStored(data map[string]string, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.stored = data
	DropExpired(o.unsaved, now)
	maps.DeleteFunc(o.unsaved, func(key, at string) bool { return data[key] == at })
}

// Unsaved returns the entries that SetStored has not had yet.
func (o *Offs) Unsaved() map[string]string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.unsaved)
}

func (o *Offs) add(key string, now time.Time) {
	if o.unsaved == nil {
		o.unsaved = map[string]string{}
	}
	o.unsaved[key] = now.UTC().Format(time.RFC3339)
}

func (o *Offs) attempts(now time.Time) map[string]string {
	all := o.entries(now)
	maps.DeleteFunc(all, func(key, _ string) bool { return strings.HasSuffix(key, verifiedSuffix) })
	return all
}

func (o *Offs) entries(now time.Time) map[string]string {
	all := map[string]string{}
	maps.Copy(all, o.unsaved)
	maps.Copy(all, o.stored)
	DropExpired(all, now)
	return all
}
