// Package text fits text from drivers and users into the fields of the API.
package text

import (
	"strings"
	"unicode/utf8"
)

const ellipsis = "..."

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
