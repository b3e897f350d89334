package nas

import (
	"syscall"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
)

var writeToOpenFile = fusefs.Operation{Writes: true, OnOpenFile: true}

func TestCheckOneWriterFindsAWriteAfterTheSuccessorBegan(t *testing.T) {
	export := &Export{}
	old, successor := export.addMount("old"), export.addMount("successor")

	_ = old.intercept(writeToOpenFile)
	_ = successor.intercept(writeToOpenFile)
	if err := export.CheckOneWriter(); err != nil {
		t.Fatal(err)
	}

	_ = old.intercept(writeToOpenFile)
	if export.CheckOneWriter() == nil {
		t.Error("two writers were accepted")
	}
}

func TestGoStaleSparesLaterMounts(t *testing.T) {
	export := &Export{}
	old := export.addMount("old")
	export.GoStale()

	if errno := old.intercept(writeToOpenFile); errno != syscall.ESTALE {
		t.Errorf("the old mount gives %v, want ESTALE", errno)
	}
	if errno := export.addMount("successor").intercept(writeToOpenFile); errno != 0 {
		t.Errorf("the new mount gives %v", errno)
	}
}
