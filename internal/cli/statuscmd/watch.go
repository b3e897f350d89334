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
		switch {
		case ctx.Err() != nil:
		case err != nil:
			if lastErr == nil || lastErr.Error() != err.Error() {
				cmd.PrintErrf("error: %s; trying again\n", plain(err.Error()))
			}
		case redraws, !reflect.DeepEqual(timeless(s), timeless(last)):
			if err := o.printFrame(out, s, about, redraws); err != nil {
				return &ExitError{exitNoAnswer, fmt.Errorf("printing the status: %w", err)}
			}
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
	s.Instances = slices.Clone(s.Instances)
	for i := range s.Instances {
		s.Instances[i].SurveyedAt = time.Time{}
	}
	return s
}

// printFrame writes once, so that a terminal does not flicker.
func (o *options) printFrame(out io.Writer, s status.Status, about subject, redraws bool) error {
	var frame bytes.Buffer
	if redraws {
		frame.WriteString(clearScreen)
	}
	switch o.output {
	case "json":
	case "yaml":
		frame.WriteString("---\n")
	default:
		frame.WriteString(o.clock.Now().UTC().Format("--- 15:04:05 UTC\n"))
	}
	if err := o.print(&frame, o.printerFor(out), s, about); err != nil {
		return err
	}
	_, err := frame.WriteTo(out)
	return err
}
