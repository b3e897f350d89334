package testpod

import (
	"os"
	"testing"
)

func TestWriteThatCannotBeSyncedCountsAsFailed(t *testing.T) {
	// Linux accepts every write to this device, and refuses to sync it.
	file, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	w := &writer{file: file}
	w.writeNext()
	if want := (Report{Begun: 1, Failed: 1, Error: "sync /dev/null: invalid argument"}); w.last != want {
		t.Errorf("the report is %+v, want %+v", w.last, want)
	}
}
