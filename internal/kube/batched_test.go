package kube

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func TestOnlySmallFrequentReadsWait(t *testing.T) {
	for name, tc := range map[string]struct {
		bytes int
		wrap  func(io.Reader) io.Reader
		want  time.Duration
	}{
		"a few small reads": {readsBurst - 1, iotest.OneByteReader, 0},
		"many small reads":  {readsBurst - 1 + 2*readsPerSecond, iotest.OneByteReader, 2 * time.Second},
		"a backlog":         {2 * readsBurst * batchBytes, func(r io.Reader) io.Reader { return r }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			n, err := io.Copy(struct{ io.Writer }{io.Discard}, batched(tc.wrap(strings.NewReader(strings.Repeat("x", tc.bytes)))))
			if took := time.Since(began); err != nil || int(n) != tc.bytes || took != tc.want {
				t.Errorf("%s: %d bytes after %v, %v; want %d after %v", name, n, took, err, tc.bytes, tc.want)
			}
		})
	}
}
