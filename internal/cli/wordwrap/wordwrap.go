// Package wordwrap breaks the long lines of a command between words, where a terminal would break them within one.
package wordwrap

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// margin matches what stands before a line's text: its indentation, and the dash of a list or the time of a step.
var margin = regexp.MustCompile(`^ *(- |\d+s  )?`)

// ForTerminal returns a writer that fits each line to the terminal out. Any other out is returned as it is, so that a
// log keeps each message on one line. A line must arrive in one write.
func ForTerminal(out io.Writer) io.Writer {
	file, isFile := out.(*os.File)
	if !isFile || !term.IsTerminal(int(file.Fd())) {
		return out
	}

	// A test takes minutes, in which the window may be resized.
	width := func() int {
		columns, _, _ := term.GetSize(int(file.Fd())) // 0 if it is unknown, and then nothing is wrapped
		return columns
	}
	return writer{out: out, width: width}
}

type writer struct {
	out   io.Writer
	width func() int
}

// Write implements io.Writer.
func (w writer) Write(text []byte) (int, error) {
	width := w.width()
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		lines[i] = wrap(line, width)
	}

	if _, err := io.WriteString(w.out, strings.Join(lines, "\n")); err != nil {
		return 0, fmt.Errorf("writing to the terminal: %w", err)
	}
	return len(text), nil
}

// wrap continues a line that is too long below the beginning of its text.
func wrap(line string, width int) string {
	if width == 0 || utf8.RuneCountInString(line) <= width {
		return line
	}

	first := margin.FindString(line)
	rest := strings.Repeat(" ", len(first))
	return strings.Join(statuscmd.Wrap(first, rest, line[len(first):], width), "\n")
}
