package statuscmd

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"
)

// style is the parameter of an ANSI sequence. All have two digits, so that a column stays aligned if each of its
// cells has one.
type style string

const (
	normal style = "39"
	bold   style = "01"
	red    style = "31"
	green  style = "32"
	yellow style = "33"
)

var styleSequence = regexp.MustCompile("\x1b\\[[0-9]+m")

// markup is text that is printed as it is.
type markup string

// printer aligns columns, wraps sentences, and keeps text from the cluster from acting on the terminal.
type printer struct {
	columns *tabwriter.Writer
	color   bool
	// width is where fields wrap; 0 for nowhere.
	width int
}

// markupf is Sprintf that escapes every argument but markup. The format's only verb is %s.
func markupf(format string, args ...any) markup {
	texts := make([]any, len(args))
	for i, arg := range args {
		if _, isMarkup := arg.(markup); isMarkup {
			texts[i] = arg
		} else {
			texts[i] = plain(fmt.Sprint(arg))
		}
	}
	return markup(fmt.Sprintf(format, texts...))
}

// line prints a line, in which the format's tabs separate columns.
func (p printer) line(format string, args ...any) {
	_, _ = fmt.Fprintln(p.columns, markupf(format, args...)) // It writes to memory.
}

// field prints a label, and a value that begins in the given column on each of its lines.
func (p printer) field(column int, label, format string, args ...any) {
	lines := p.wrap(column, label, markupf(format, args...))
	p.line("%s", markup(strings.Join(lines, "\n")))
}

// wrap returns the lines of a field.
func (p printer) wrap(column int, label string, value markup) []string {
	return Wrap(fmt.Sprintf("%-*s ", column-1, label), strings.Repeat(" ", column), string(value), p.width)
}

// Wrap breaks a text between words into lines that fit the width, or into one line if that is 0. The first line begins
// with first, and the others with rest. A word that is too long stays whole, so that it can be copied.
func Wrap(first, rest, text string, width int) (lines []string) {
	line := first
	for i, word := range strings.Fields(text) {
		if i > 0 && width > 0 && visibleLength(line+word) > width {
			lines = append(lines, strings.TrimSuffix(line, " "))
			line = rest
		}
		line += word + " "
	}
	return append(lines, strings.TrimSuffix(line, " "))
}

// countLines counts the lines that a text fills on the terminal, where one that is too long fills several.
func (p printer) countLines(text string) (lines int) {
	for line := range strings.Lines(text) {
		lines++
		if p.width > 0 {
			lines += max(visibleLength(line)-2, 0) / p.width // without its line break, a full line does not wrap
		}
	}
	return lines
}

// cut leaves out the end of a text that fills more than so many lines, and says so.
func (p printer) cut(text string, height int) string {
	if p.countLines(text) <= height {
		return text
	}

	const note = "... the rest does not fit: ask without --watch\n"
	var kept string
	for line := range strings.Lines(text) {
		if p.countLines(kept+line+note) > height {
			break
		}
		kept += line
	}
	return kept + note
}

// visibleLength counts the characters of a text without its colors.
func visibleLength(text string) int {
	return utf8.RuneCountInString(styleSequence.ReplaceAllString(text, ""))
}

func (p printer) paint(s style, text string) markup {
	if !p.color {
		return markup(plain(text))
	}
	return markup("\x1b[" + string(s) + "m" + plain(text) + "\x1b[0m")
}

// plain writes control and formatting characters as escapes.
func plain(text string) string {
	var out strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			out.WriteRune(r)
		} else {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return out.String()
}

// Count returns "1 pod" or "2 pods".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return strconv.Itoa(n) + " " + noun + "s"
}
