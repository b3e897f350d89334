package journal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Errors of a Journal.
var (
	// ErrTakenOver: another process has opened the journal since. Nothing more is
	// written.
	ErrTakenOver = errors.New("another process has taken the journal over")
	// ErrTooLarge: the record does not fit into a page.
	ErrTooLarge = errors.New("the record is larger than a page of the journal")
	// errClosed: Run has ended.
	errClosed = errors.New("the journal is closed")
)

// Journal is a set of records by key. Call Open first, and keep Run running while the journal is used.
type Journal struct {
	cfg    Config
	holder string
	// Only Open and then Run modify epoch and pages. They read both without mu.
	epoch int64
	pages []*page
	// outlasting is how long operations of earlier holders may continue, counted from openedAt.
	outlasting time.Duration
	openedAt   time.Time
	// opened is closed by Open.
	opened   chan struct{}
	openOnce sync.Once
	// foundMu serializes the calls of Config.Found.
	foundMu sync.Mutex

	mu       sync.Mutex
	puts     []*put
	removals map[string]bool
	closed   error
	// where maps each written record to its page.
	where map[string]*page
	// unread is what Open could not read.
	unread []Unread
	wake   chan struct{}
}

// put is a record that waits to be written.
type put struct {
	key, value string
	done       chan error
}

// New checks the configuration; it reads and writes nothing yet.
func New(cfg Config) (*Journal, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Journal{
		cfg: cfg, holder: uuid.NewString(), removals: map[string]bool{}, where: map[string]*page{}, wake: make(chan struct{}, 1),
		opened: make(chan struct{}),
	}, nil
}

// Put stores a record durably. After an error the record may still be stored, until its page is next written.
// An existing record is replaced atomically, and is not removed if the replacement fails.
func (j *Journal) Put(ctx context.Context, key, value string) error {
	if problems := validation.IsConfigMapKey(key); len(problems) > 0 {
		return fmt.Errorf("%q cannot be the key of a record: %s", key, problems[0])
	}
	if size := recordBytes(key, value); size > j.cfg.PageBytes {
		return fmt.Errorf("%w: %d bytes of %d", ErrTooLarge, size, j.cfg.PageBytes)
	}
	p := &put{key: key, value: value, done: make(chan error, 1)}
	j.mu.Lock()
	if j.closed != nil {
		j.mu.Unlock()
		return j.closed
	}
	_, replaces := j.where[key]
	replaces = replaces && !j.removals[key]
	delete(j.removals, key)
	j.puts = append(j.puts, p)
	j.mu.Unlock()
	j.signal()
	select {
	case err := <-p.done:
		if err != nil && !replaces {
			j.Remove(key) // Put may have cancelled a pending removal
		}
		return err
	case <-ctx.Done():
		if !replaces {
			j.Remove(key)
		}
		return context.Cause(ctx)
	}
}

// Remove queues the removal of a record, for the next batch or within Config.RemoveWithin.
func (j *Journal) Remove(key string) {
	j.mu.Lock()
	j.removals[key] = true
	j.mu.Unlock()
	j.signal()
}

// Records returns a copy of the acknowledged records.
func (j *Journal) Records() map[string]string {
	j.mu.Lock()
	defer j.mu.Unlock()
	records := make(map[string]string, len(j.where))
	for key, p := range j.where {
		if !j.removals[key] {
			records[key] = p.records[key]
		}
	}
	return records
}

// Outlasting returns how long after Open the operations of earlier holders may continue, or zero if they did
// not record it.
func (j *Journal) Outlasting() time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.outlasting
}

func (j *Journal) signal() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

// batch is the input of one round of writes.
type batch struct {
	puts     []*put
	removals map[string]bool
}

// nextBatch dequeues the pending puts, and copies the pending removals.
func (j *Journal) nextBatch() batch {
	j.mu.Lock()
	defer j.mu.Unlock()
	b := batch{puts: j.puts, removals: maps.Clone(j.removals)}
	j.puts = nil
	return b
}

// pending reports whether puts and removals are queued.
func (j *Journal) pending() (puts, removals bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.puts) > 0, len(j.removals) > 0
}

// close fails all pending and future puts.
func (j *Journal) close(err error) {
	j.mu.Lock()
	puts := j.puts
	j.puts, j.closed = nil, err
	j.mu.Unlock()
	for _, p := range puts {
		p.done <- err
	}
}

// begin resets the journal to a new epoch, before any page is acquired.
func (j *Journal) begin(epoch int64, outlasting time.Duration, unread []Unread) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if now := j.cfg.Clock.Now(); outlasting > j.outlasting-now.Sub(j.openedAt) {
		j.outlasting, j.openedAt = outlasting, now
	}
	j.epoch, j.pages, j.unread = epoch, nil, unread
	clear(j.where)
}

func (j *Journal) addPage(p *page) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pages = append(j.pages, p)
}

// written records a page's stored content and identity.
func (j *Journal) written(p *page, cm *v1.ConfigMap, records map[string]string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	before := p.records
	p.version, p.uid = cm.ResourceVersion, cm.UID
	p.setRecords(records)
	for key := range before {
		if _, stays := records[key]; stays {
			continue
		}
		if other := j.findPage(key); other != nil {
			j.where[key] = other
			continue
		}
		delete(j.where, key)
		delete(j.removals, key)
	}
	for key := range records {
		j.where[key] = p
	}
}

// findPage returns a page that has the record, or nil.
func (j *Journal) findPage(key string) *page {
	for _, p := range j.pages {
		if _, ok := p.records[key]; ok {
			return p
		}
	}
	return nil
}
