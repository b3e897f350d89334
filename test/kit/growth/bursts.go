package growth

import (
	"testing"

	"k8s.io/apimachinery/pkg/watch"
)

// AllowBursts lets each new watch of a fake API server lag by this many changes, until the benchmark ends. By default,
// client-go's fake panics at 100, which the workers of a controller reach before its informer gets the CPU.
func AllowBursts(b *testing.B, changes int) {
	before := watch.DefaultChanSize
	b.Cleanup(func() { watch.DefaultChanSize = before })
	watch.DefaultChanSize = int32(changes)
}
