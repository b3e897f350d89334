package statuscmd

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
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

// markup is text that is printed as it is.
type markup string

// printer aligns columns, and keeps text from the cluster from acting on the terminal.
type printer struct {
	columns *tabwriter.Writer
	color   bool
}

func newPrinter(w io.Writer, color bool) printer {
	return printer{tabwriter.NewWriter(w, 0, 0, 2, ' ', 0), color}
}

// linef prints a line, in which the format's tabs separate columns. Every argument is printed by %s.
func (p printer) linef(format string, args ...any) {
	texts := make([]any, len(args))
	for i, arg := range args {
		if _, isMarkup := arg.(markup); isMarkup {
			texts[i] = arg
		} else {
			texts[i] = plain(fmt.Sprint(arg))
		}
	}
	_, _ = fmt.Fprintf(p.columns, format+"\n", texts...) // Flush reports it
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

// count returns "1 pod" or "2 pods".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return strconv.Itoa(n) + " " + noun + "s"
}
