package statuscmd

import (
	"bytes"
	"fmt"
	"io"
	"reflect"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	watchInterval = 2 * time.Second
	clearScreen   = "\x1b[H\x1b[2J"
)

// keepWatching redraws a terminal, and otherwise prints each change. Only Ctrl-C or a closed output ends it.
func (o *options) keepWatching(cmd *cobra.Command, about subject) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	redraws := !o.encodes() && takesSequences(out)
	var last status.Status
	var lastErr error
	for {
		s, err := o.ask(ctx, about)
		s.Next = forContext(cmd, s.Next)
		interrupted := ctx.Err() != nil
		hasAnswer, changed := err == nil || len(s.Down) > 0, !reflect.DeepEqual(timeless(s), timeless(last))
		drawn := !interrupted && hasAnswer && (redraws || changed)
		if drawn {
			if err := o.printFrame(out, s, about, redraws); err != nil {
				return &ExitError{exitNoAnswer, fmt.Errorf("printing the status: %w", err)}
			}
		}
		isNew := drawn || fmt.Sprint(lastErr) != fmt.Sprint(err) // a frame clears the screen
		if err != nil && isNew && !interrupted {
			cmd.PrintErrf("error: %s; trying again\n", plain(err.Error()))
		}
		last, lastErr = s, err
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchInterval):
		}
	}
}

// timeless removes what differs in every answer.
func timeless(s status.Status) status.Status {
	s.Instances, s.Down = slices.Clone(s.Instances), slices.Clone(s.Down)
	for i := range s.Instances {
		s.Instances[i].SurveyedAt, s.Instances[i].Outages = time.Time{}, nil
	}
	for i := range s.Down {
		s.Down[i].NextBy = time.Time{}
	}
	return s
}

// printFrame writes once, so that a terminal does not flicker.
func (o *options) printFrame(out io.Writer, s status.Status, about subject, redraws bool) error {
	var frame bytes.Buffer
	if redraws {
		frame.WriteString(clearScreen)
	}
	// JSON documents need no separator.
	if o.output == "yaml" {
		frame.WriteString("---\n")
	} else if o.output != "json" {
		frame.WriteString(o.clock.Now().UTC().Format("--- 15:04:05 UTC\n"))
	}

	// One line has the time, and one the cursor.
	sc := o.screenFor(out, about)
	sc.watches = true
	if _, rows := sizeOf(out); redraws && rows > 0 {
		sc.height = max(rows-2, 1)
	}

	if err := o.print(&frame, sc, s); err != nil {
		return err
	}
	_, err := frame.WriteTo(out)
	return err
}
