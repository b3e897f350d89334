package csiclient

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// maxPages ends a list whose tokens never repeat and never end.
	maxPages = 10_000
	// minEntries is the smallest max_entries that an oversize reply is answered
	// with: smaller pages would not be the cure any more.
	minEntries = 16
	// maxTokenShown is how much of a token an error quotes, in bytes.
	maxTokenShown = 64
)

// errCutOff: the list cannot be read as a whole.
var errCutOff = errors.New("the driver ends its list at max_entries without a page token, and the whole list is too large for one reply")

// fetch asks for one page and stores what it holds; it returns the next token and
// the number of entries that came.
type fetch func(ctx context.Context, token string, maxEntries int32) (next string, entries int, err error)

// fewerEntries is the size of a page after one that was too large to be received; oversize
// tells that there was one before.
func fewerEntries(entries int32, oversize bool) (fewer int32, possible bool) {
	if entries == 0 && !oversize {
		return DefaultListEntries, true
	}
	return entries / 2, entries/2 >= minEntries
}

// pages reads a paged list to its end.
//
// A token that was seen before is an error: the driver goes round in circles.
// ABORTED says that the token has become invalid (CSI): the list starts again
// from the beginning, once. A reply over the receive limit is asked for again
// with fewer entries. A driver that keeps to max_entries and knows no page tokens
// would hide the rest: a single page that is full is asked for again without a limit.
func (c *Client) pages(ctx context.Context, get fetch, restart func()) error {
	token, restarted := "", false
	entries, oversize := int32(c.cfg.ListEntries), false
	seen := sets.Set[string]{}
	for range maxPages {
		next, got, err := get(ctx, token, entries)
		call, _ := errors.AsType[*CallError](err)
		fewer, possible := fewerEntries(entries, oversize)
		switch {
		case err == nil && next == "" && token == "" && entries > 0 && got >= int(entries):
			if oversize {
				return errCutOff
			}
			restart()
			entries = 0
		case err == nil && next == "":
			return nil
		case err == nil:
			if seen.Has(next) {
				c.metrics.malformed.WithLabelValues(malformedToken).Inc()
				return fmt.Errorf("the driver repeats the page token %q", oneLine(next, maxTokenShown))
			}
			seen.Insert(next)
			token = next
		case call != nil && call.oversize && possible:
			entries, oversize = fewer, true
		case call != nil && call.Code == codes.Aborted && token != "" && !restarted:
			restart()
			token, restarted = "", true
			clear(seen)
		default:
			return fmt.Errorf("reading page %d: %w", len(seen)+1, err)
		}
	}
	c.metrics.malformed.WithLabelValues(malformedEndless).Inc()
	return fmt.Errorf("the driver's list does not end after %d pages", maxPages)
}

// maxFailuresInRow ends a sweep that asks volume by volume: a driver that hangs
// would otherwise cost a deadline for each of them.
const maxFailuresInRow = 10

var errNoAnswer = errors.New("the reply says nothing usable about the volume")

// tally keeps count of a sweep that asks volume by volume.
type tally struct {
	mu     sync.Mutex
	failed int
	inRow  int
	first  error
	stop   error
}

// note takes the result for one volume. unsupported turns UNIMPLEMENTED into
// the error that ends the sweep.
func (t *tally) note(err error, unsupported func(error) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	call, isCall := errors.AsType[*CallError](err)
	if err == nil || isCall && call.Code == codes.NotFound {
		// A volume that the driver does not know has no health: no reading,
		// and nothing missing either.
		t.inRow = 0
		return
	}
	t.failed++
	if t.first == nil {
		t.first = err
	}
	switch {
	case !isCall:
		t.inRow = 0
	case call.Code == codes.Unimplemented:
		t.stop = unsupported(err)
	case !call.Sent:
		t.stop = err
	case call.Code == codes.DeadlineExceeded || call.Code == codes.Unavailable:
		if t.inRow++; t.inRow >= maxFailuresInRow {
			t.stop = fmt.Errorf("%d calls in a row were not answered, the last: %w", t.inRow, err)
		}
	default:
		t.inRow = 0
	}
}

func (t *tally) stopped() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stop
}

// each asks for every volume, a few at a time, and tells how many gave no
// answer.
func (c *Client) each(ctx context.Context, handles []volume.Handle, ask func(context.Context, volume.Handle) error, unsupported func(error) error) error {
	var t tally
	var group errgroup.Group
	group.SetLimit(c.cfg.HealthParallelism)
	for _, h := range handles {
		if ctx.Err() != nil || t.stopped() != nil {
			break
		}
		group.Go(func() error {
			t.note(ask(ctx, h), unsupported)
			return nil
		})
	}
	_ = group.Wait() // the group's functions return nil; t has their errors.
	switch {
	case t.stop != nil:
		return t.stop
	case ctx.Err() != nil:
		return fmt.Errorf("asking volume by volume: %w", ctx.Err())
	case t.failed > 0:
		return fmt.Errorf("%d of %d volumes gave no answer, the first: %w", t.failed, len(handles), t.first)
	}
	return nil
}
