package csiclient

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ha-sidecar/ha-sidecar/internal/text"
)

// Limits of texts in bytes. 1024 is what the API server takes for an error of a
// VolumeAttachment and what volume.Condition promises.
const (
	maxMessage = 1024
	maxReason  = 256
)

// oneLine makes text fit for a log line, an event or a status: valid UTF-8 without control
// characters, of at most limit bytes.
func oneLine(s string, limit int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, string(utf8.RuneError)))
	return text.Truncate(strings.TrimSpace(s), limit)
}
