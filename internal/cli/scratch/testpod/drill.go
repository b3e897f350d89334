package testpod

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/util/wait"
)

// successorSuffix makes the name of the file that a successor writes. It leaves its predecessor's as it is.
const successorSuffix = ".successor-"

// Line is what a pod of the drill logs after each write. It needs no connection to the command, which may lose its
// API server with the machine that is cut.
type Line struct {
	Wrote Report `json:"wrote"`
	// Found is nil in the pod that has created the file.
	Found *Found `json:"found,omitempty"`
	// Foreign names a file of someone else on a volume that should be empty. The pod then writes nothing.
	Foreign string `json:"foreign,omitempty"`
}

// Found is what a successor reads in its predecessor's file.
type Found struct {
	// First is the write that it found before its own first one, and Last the highest since.
	First int64 `json:"first"`
	Last  int64 `json:"last"`
	// Reads counts those that have succeeded. Error is that of the first one that has failed.
	Reads int64  `json:"reads"`
	Error string `json:"error,omitempty"`
}

// RunDrill writes and logs until ctx ends. If the file exists, it writes another, and keeps reading the first.
func RunDrill(ctx context.Context, path string, out io.Writer) error {
	var found *Found
	own := path
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		found = &Found{}
		found.read(path)
		own += successorSuffix + rand.Text()
	} else if name := findForeign(filepath.Dir(path)); name != "" {
		err := json.NewEncoder(out).Encode(Line{Foreign: name})
		<-ctx.Done()
		return err
	}

	w, err := startWriter(ctx, own)
	if err != nil {
		return err
	}

	wait.UntilWithContext(ctx, func(context.Context) {
		if found != nil {
			found.read(path)
		}
		_ = json.NewEncoder(out).Encode(Line{Wrote: w.report(), Found: found}) // the log is the only place for an error
	}, writeInterval)
	return nil
}

func (f *Found) read(path string) {
	number, err := readArrived(path)
	if err != nil {
		f.Error = cmp.Or(f.Error, err.Error())
		return
	}

	if f.Reads == 0 {
		f.First = number
	}
	f.Last = max(f.Last, number)
	f.Reads++
}

// findForeign passes over what filesystems and NAS put into each new volume, such as .snapshot and #recycle.
func findForeign(dir string) string {
	entries, _ := os.ReadDir(dir) // the writer reports a directory that cannot be used
	for _, entry := range entries {
		if name := entry.Name(); name != "lost+found" && !strings.ContainsAny(name[:1], ".#@") {
			return name
		}
	}
	return ""
}
