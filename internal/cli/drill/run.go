package drill

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/wordwrap"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// drill is one run of the command.
type drill struct {
	options
	connection *statuscmd.Connection
	servers    *servers
	installed  statuscmd.Installation
	// namespace and name are those of the claim and of the StatefulSet.
	namespace, name string
	seen            evidence
	// leavesAll is true if a cleanup could delete data of others.
	leavesAll bool
}

// start returns the exit code, and the error that remains to be printed.
func (d *drill) start(cmd *cobra.Command) (int, error) {
	ctx, stop := drain.UntilSignal(cmd.Context())
	defer stop()
	d.Began = time.Now()
	d.Out = wordwrap.ForTerminal(cmd.OutOrStdout())
	if d.output != "" {
		d.Out = cmd.ErrOrStderr()
	}

	client, config, err := d.connection.Open(ctx)
	if err != nil {
		return scratch.ExitError, err
	}
	d.servers = findServers(ctx, client, config)

	if d.onlyCleanup {
		if err := d.removeLeftovers(ctx); err != nil {
			return scratch.ExitError, err
		}
		return 0, nil
	}

	node, err := d.prepare(ctx)
	if err != nil {
		return scratch.ExitError, err
	}

	stopped := d.play(ctx, node)
	if ctx.Err() != nil {
		d.Step("Interrupted. If you interrupt the cleanup too, finish it with drill --cleanup")
		stopped = statuscmd.ErrInterrupted
	}
	return d.conclude(context.WithoutCancel(ctx), cmd, stopped)
}

// play leaves what it observes in d.seen, so that a drill that ends early can still be judged.
func (d *drill) play(ctx context.Context, node *v1.Node) error {
	if err := d.createWorkload(ctx, node); err != nil {
		return err
	}
	if err := d.awaitWriter(ctx); err != nil {
		return err
	}

	pods, err := d.awaitForecast(ctx)
	if err != nil {
		return err
	}
	d.askForCut(pods)
	d.seen.asked = true

	return d.follow(ctx)
}

// conclude cleans up, and prints the verdict. stopped is why the drill ended early, or nil.
func (d *drill) conclude(ctx context.Context, cmd *cobra.Command, stopped error) (int, error) {
	if d.leavesAll {
		return scratch.ExitError, stopped
	}
	result := d.judge(stopped)

	// Neither Ctrl-C nor a cleanup that takes minutes may keep back the news of a second writer.
	if result.Verdict == status.DrillFailed {
		d.Step("The drill has failed: %s", result.Why)
		d.warnOfSecondWriter()
	}
	err := d.cleanUp(ctx, d.namespace, d.name)

	hasVerdict := d.seen.asked && (result.Verdict == status.DrillFailed || !errors.Is(stopped, statuscmd.ErrInterrupted))
	if !hasVerdict {
		return scratch.ExitError, errors.Join(stopped, err)
	}

	d.showResult(result)
	if d.output != "" {
		err = errors.Join(err, statuscmd.Encode(cmd.OutOrStdout(), result, d.output))
	} else if err == nil {
		statuscmd.PrintNext(cmd, d.chooseNext(result))
	}

	switch {
	case result.Verdict == status.DrillFailed:
		return scratch.ExitFailed, err
	case result.Verdict == status.DrillInconclusive:
		return scratch.ExitInconclusive, err
	case err != nil:
		return scratch.ExitError, err
	}
	return 0, nil
}
