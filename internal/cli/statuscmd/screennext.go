package statuscmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// nextError is an error after which Exit prints the next step.
type nextError struct {
	error
	next status.Next
}

func (e nextError) Unwrap() error { return e.error }

// WithNext makes Exit end the output with a step, after the error.
func WithNext(err error, next status.Next) error { return nextError{err, next} }

// PrintNext ends the output of a command with the next step.
func PrintNext(cmd *cobra.Command, next status.Next) {
	out := cmd.OutOrStdout()
	p := (&options{color: "auto"}).printerFor(out)
	_, _ = io.WriteString(out, p.formatNext(forContext(cmd, next))) // the command's work is done
}

// forContext warns if a flag has chosen the cluster. The command would otherwise be pasted into another one.
func forContext(cmd *cobra.Command, next status.Next) status.Next {
	namesCluster := slices.ContainsFunc([]string{"kubeconfig", "context", "cluster", "server"}, cmd.Flags().Changed)
	if namesCluster && next.Command != "" && !strings.HasPrefix(next.Command, cmd.CommandPath()) {
		next.Why += " First make this cluster your current context, because the command names none."
	}
	return next
}

// formatEnd ends the status with the outcome of the last move, and with the next step or that there is none. A user who
// watches a move gets only its outcome.
func (sc screen) formatEnd(s status.Status) string {
	var outcome string
	if len(s.Down)+s.DownElsewhere == 0 {
		outcome = sc.describeOutcome(s)
	}

	switch {
	case sc.watches && outcome != "":
		return sc.formatParagraph(move.Join(" ", outcome, describeDownNodes(listDownNodes(s), s.Pods)))
	case !sc.about.hasNextStep():
		return ""
	case s.Next.Command == "" && len(s.Down) == 0:
		return sc.formatParagraph(move.Join(" ", outcome, "No step is left."))
	}

	s.Next.Why = move.Join(" ", outcome, s.Next.Why)
	return sc.formatNext(s.Next)
}

func (p printer) formatParagraph(text string) string {
	return "\n" + strings.Join(Wrap("", "", plain(text), p.width), "\n") + "\n"
}

// formatNext never wraps the command, so that it can be pasted.
func (p printer) formatNext(next status.Next) string {
	if next.Command == "" {
		return ""
	}

	return fmt.Sprintf("%s%s %s\n", p.formatParagraph(next.Why), p.paint(bold, "Next:"), plain(next.Command))
}
