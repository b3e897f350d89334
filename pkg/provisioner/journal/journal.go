package journal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"uuid"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// Errors of a Journal.
var (
	// ErrTakenOver means that another process has opened the journal since. Nothing more is written.
	ErrTakenOver = errors.New("another process has taken the journal over")
	// ErrTooLarge means that the record does not fit into a page.
	ErrTooLarge = errors.New("the record is larger than a page of the journal")
	// errClosed means that Run has ended.
	errClosed = errors.New("the journal is closed")
)

// Journal is a set of records by key. Call Open first, and keep Run running while the journal is used.
type Journal struct {
	cfg Config
	// holder identifies this process on the pages that it writes.
	holder string
	// epoch is higher than that of all earlier holders, and pages has the state of each ConfigMap. Only Open
	// and then Run modify the two, so they may read them without mu.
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

	mu sync.Mutex
	// puts and removals are the changes that wait to be written.
	puts     []*put
	removals map[string]bool
	// closed is the error that Put returns once Run has ended.
	closed error
	// where maps each written record to its page.
	where map[string]*page
	// unread is what Open could not read.
	unread []Unread
	// wake signals to Run that a change is waiting.
	wake chan struct{}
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
		cfg: cfg, holder: uuid.New().String(), removals: map[string]bool{}, where: map[string]*page{}, wake: make(chan struct{}, 1),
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

	// If the write fails, a new record is removed again, but one that it replaces must stay.
	_, replaces := j.where[key]
	replaces = replaces && !j.removals[key]
	delete(j.removals, key)
	j.puts = append(j.puts, p)
	j.mu.Unlock()
	runner.Signal(j.wake)

	select {
	case err := <-p.done:
		if err != nil && !replaces {
			j.Remove(key) // Put may have cancelled a pending removal, which would leave a stale record.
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
	runner.Signal(j.wake)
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

// close fails all pending and future puts.
func (j *Journal) close(err error) {
	j.mu.Lock()
	puts := j.puts
	j.puts = nil
	j.closed = err
	j.mu.Unlock()

	for _, p := range puts {
		p.done <- err
	}
}

func (j *Journal) addPage(p *page) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pages = append(j.pages, p)
}

// written updates a page, and the index of the records, to what the API server has stored.
func (j *Journal) written(p *page, cm *v1.ConfigMap, records map[string]string) {
	j.mu.Lock()
	defer j.mu.Unlock()

	before := p.records
	p.version = cm.ResourceVersion
	p.uid = cm.UID
	p.setRecords(records)

	// A record that has left this page is removed only once no other page has a copy.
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
	s.Opened = true
	s.Epoch = j.epoch
	s.ConfigMaps = len(j.pages)
	s.Waiting = len(j.puts)

	for key, p := range j.where {
		if !j.removals[key] {
			s.Records++
			s.Bytes += recordBytes(key, p.records[key])
		}
	}
	return s
}

// Page returns the ConfigMap that has a record, or nil.
func (j *Journal) Page(key string) *v1.ObjectReference {
	j.mu.Lock()
	defer j.mu.Unlock()

	p := j.where[key]
	if p == nil {
		return nil
	}
	return new(pageRef(j.cfg.Namespace, j.pageName(p.number), p.uid))
}
