// Package text fits text from drivers and users into the fields of the API.
package text

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	ellipsis = "..."
	// MaxValue is how many bytes Quote shows of a value.
	MaxValue = 80
	// MaxMessage is how many bytes an explanation may have that includes text from a user's object.
	MaxMessage = 1024
)

// Quote returns the start of a value that a user has written, in quotes and with control characters escaped.
func Quote(value string) string {
	// Only the start is read, so that a long value costs no time either.
	return strconv.Quote(Truncate(value[:min(len(value), MaxValue+utf8.UTFMax)], MaxValue))
}

// Truncate returns s as valid UTF-8 of at most limit bytes. Text that was cut ends with "...".
func Truncate(s string, limit int) string {
	s = strings.ToValidUTF8(s, string(utf8.RuneError))
	if len(s) <= limit {
		return s
	}
	return Prefix(s, limit-len(ellipsis)) + Prefix(ellipsis, limit)
}

// Prefix is Truncate without the "...", for fields that do not allow dots.
func Prefix(s string, limit int) string {
	s = strings.ToValidUTF8(s, string(utf8.RuneError))
	return strings.ToValidUTF8(s[:min(len(s), max(limit, 0))], "")
}
