package text

import (
	"fmt"
	"strings"
	"time"
)

// Names lists the first ten names, and counts the others.
func Names(names []string) string {
	const shown = 10
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// Time formats a time of day.
func Time(t time.Time) string { return t.UTC().Format("15:04:05 UTC") }

// CtrlC is the character that a terminal sends for Ctrl-C.
const CtrlC = 0x03
