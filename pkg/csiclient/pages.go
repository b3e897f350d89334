package csiclient

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"k8s.io/apimachinery/pkg/util/sets"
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
