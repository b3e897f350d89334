// Package report prints and saves benchmark results.
package report

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
)

// Bar is a limit and what was measured against it.
type Bar struct {
	What     string  `json:"what"`
	Limit    string  `json:"limit"`
	Measured float64 `json:"measured"`
	Met      bool    `json:"met"`
	// Required means that a miss is a wrong result. Other bars are aims, which depend on the machine.
	Required bool `json:"required"`
}

// Require makes a miss of the bar a wrong result.
func (b Bar) Require() Bar {
	b.Required = true
	return b
}

// AtLeast is met if measured >= limit.
func AtLeast(what string, measured, limit float64) Bar {
	return Bar{What: what, Limit: fmt.Sprintf("at least %g", limit), Measured: measured, Met: measured >= limit}
}

// AtMost is met if measured <= limit.
func AtMost(what string, measured, limit float64) Bar {
	return Bar{What: what, Limit: fmt.Sprintf("at most %g", limit), Measured: measured, Met: measured <= limit}
}

// Exactly requires that every run equals the limit. It reports the run that deviates most.
func Exactly(what string, measured stats.Spread, limit int) Bar {
	bar := Bar{What: what, Limit: fmt.Sprintf("exactly %d", limit), Measured: measured.Max, Required: true}
	bar.Met = measured.Min == float64(limit) && measured.Max == float64(limit)
	if measured.Max-float64(limit) < float64(limit)-measured.Min {
		bar.Measured = measured.Min
	}
	return bar
}

// Bars prints the bars, and reports whether all required ones are met.
func Bars(w io.Writer, bars []Bar) (correct bool) {
	correct = true
	for _, b := range bars {
		verdict := "NOT MET"
		switch {
		case b.Met:
			verdict = "MET"
		case b.Required:
			verdict, correct = "WRONG", false
		}
		_, _ = fmt.Fprintf(w, "  %-8s%s: %.4g, %s\n", verdict, b.What, b.Measured, b.Limit)
	}
	return correct
}

// Line is a table row.
type Line struct {
	What string
	// Format of a number: "%.1f".
	Format string
	Of     []stats.Spread
}

// Head is a header row.
type Head struct {
	What   string
	Titles []string
}

// Table prints medians with the lowest and the highest.
func Table(w io.Writer, heads []Head, lines []Line) {
	for _, head := range heads {
		_, _ = fmt.Fprintf(w, "\n  %-26s", head.What)
		for _, title := range head.Titles {
			_, _ = fmt.Fprintf(w, " %28s", title)
		}
	}
	for _, line := range lines {
		_, _ = fmt.Fprintf(w, "\n  %-26s", line.What)
		for _, s := range line.Of {
			_, _ = fmt.Fprintf(w, " %28s", fmt.Sprintf(line.Format+" ("+line.Format+" - "+line.Format+")", s.Median, s.Min, s.Max))
		}
	}
	_, _ = fmt.Fprintln(w)
}

// Save writes a result as JSON.
func Save(path string, result any) error {
	content, err := json.MarshalIndent(result, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(content, '\n'), 0o600)
}
