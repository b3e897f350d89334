package wordwrap

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func wantWritten(t *testing.T, width int, text, want string) {
	t.Helper()
	var out strings.Builder
	n, err := io.WriteString(writer{out: &out, width: func() int { return width }}, text)
	if err != nil || n != len(text) || out.String() != want {
		t.Errorf("wrote %d bytes of %q as %q, want %q: %v", n, text, out.String(), want, err)
	}
}

func TestLongLineBreaksBetweenWords(t *testing.T) {
	wantWritten(t, 20, "PASSED: the fence of fast stopped a writer\n", "PASSED: the fence of\nfast stopped a\nwriter\n")
}

func TestStepsAndListsContinueBelowTheirText(t *testing.T) {
	wantWritten(t, 20, "  12s  Waiting for the writer\n", "  12s  Waiting for\n       the writer\n")
	wantWritten(t, 20, "1200s  Waiting for the writer\n", "1200s  Waiting for\n       the writer\n")
	wantWritten(t, 20, "  - that it works on other nodes\n", "  - that it works on\n    other nodes\n")
}

func TestLongNameStaysWhole(t *testing.T) {
	wantWritten(t, 10, "see pvc-0123456789 now\n", "see\npvc-0123456789\nnow\n")
}

func TestTextThatFitsIsUnchanged(t *testing.T) {
	for _, text := range []string{"\n", "a  b\n\nc\n", "Go on? [y/N] ", "größer  als zehn 123\n"} {
		wantWritten(t, 20, text, text)
	}
}

func TestNothingIsWrappedAtAnUnknownWidth(t *testing.T) {
	wantWritten(t, 0, "a  long line\n", "a  long line\n")
}

func TestFileIsNotWrapped(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	if got := ForTerminal(file); got != io.Writer(file) {
		t.Errorf("got a %T", got)
	}
}
