package powercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/wordwrap"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const testHelp = `test proves that the entries of the power file switch the right machines. It asks once, and then takes
one node after another: it drains the node, switches its machine off and on, and uncordons the node.
It takes the next node once the evicted pods are Ready again. Without NODE, it tests the nodes that need
it. It leaves out a node whose drain could lose data, work or a quorum, and stops at the first one that does not pass.

With a wrong entry, another machine is off for some minutes. Ctrl-C switches the machine on again.

Exit codes:
  0  passed
  1  the test has failed, or was refused or interrupted
  2  the command line is wrong`

const (
	// resultTimeout lets the leader read the results several times.
	resultTimeout = time.Minute
	// leaderPause spares the leader, which makes a survey for each report.
	leaderPause = 2 * time.Second
)

// tester is one run of power test.
type tester struct {
	statuscmd.Progress
	confirm func(context.Context) error
	// askLeader returns the report of ha-sidecar cluster.
	askLeader func(context.Context) (status.Instance, error)
	// check fails if the test would refuse a node even after its drain.
	check func(ctx context.Context, node string) error
	// reboot tests a node that is drained.
	reboot  func(ctx context.Context, node string) error
	drainer drain.Drainer
}

func newTest() *cobra.Command {
	cmd := &cobra.Command{
		Use: "test [NODE...]", Short: "Prove the power devices by a reboot of each node", Long: testHelp, ValidArgsFunction: cobra.NoFileCompletions,
		Example: "  power test           each node that needs it\n  power test worker-1  that node, also if it is proven",
	}
	connection, confirm := statuscmd.NewConnection(cmd), statuscmd.AddYes(cmd)
	cmd.Flags().Lookup("namespace").Hidden = true
	disableEviction := cmd.Flags().Bool("disable-eviction", false, "drain the nodes in spite of disruption budgets")
	timeout := cmd.Flags().Duration("timeout", 5*time.Minute, "limit for each step, except for a boot, which may take 20m")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cmd.SetErr(wordwrap.ForTerminal(cmd.ErrOrStderr()))
		if *timeout <= 0 {
			return statuscmd.WithCode(exitUsage, errors.New("--timeout must be positive"))
		}

		ctx, stop := drain.UntilSignal(cmd.Context())
		defer stop()
		client, _, err := connection.Open(ctx)
		if err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}

		progress := statuscmd.Progress{Out: wordwrap.ForTerminal(cmd.OutOrStdout()), Began: time.Now(), Timeout: *timeout}
		t := newTester(progress, connection, client)
		t.confirm = confirm
		t.drainer.DisableEviction = *disableEviction
		if err := t.run(ctx, nodeNames(args)); err != nil {
			return statuscmd.WithCode(exitFailed, err)
		}

		statuscmd.PrintNext(cmd, status.Next{Why: "See what is left to do.", Command: statuscmd.AskAgain})
		return nil
	}
	return cmd
}

func newTester(progress statuscmd.Progress, connection *statuscmd.Connection, client kubernetes.Interface) *tester {
	r := rebooter{progress, connection, client}
	return &tester{
		Progress: progress, drainer: drain.Drainer{Client: client, Progress: progress},
		askLeader: func(ctx context.Context) (status.Instance, error) { return askLeader(ctx, connection) },
		check:     r.check, reboot: r.reboot,
	}
}

func nodeNames(args []string) (names []string) {
	for _, arg := range args {
		if name := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(arg)), "node/"); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// run tests the named nodes, or else those that need it.
func (t *tester) run(ctx context.Context, named []string) error {
	in, err := t.askLeader(ctx)
	if err != nil {
		return err
	}
	if !statuscmd.HasPowerFence(in) {
		return errors.New("ha-sidecar has no power file; see docs/setup/power-fence.md")
	}

	// A node that another test has left out of service would be a second one.
	if next := statuscmd.CleanUpStep(in); next.Command != "" {
		return statuscmd.WithNext(errors.New("another test is running, or has left something behind"), next)
	}

	nodes := named
	if len(named) == 0 {
		nodes = in.NeedRebootTest
	}
	if len(nodes) == 0 {
		t.Say("No node needs a reboot test. To test one again, or one that has failed, name it.")
		return nil
	}

	// One wrong entry makes another likely, as with swapped cords. Only a test that is repeated can clear it.
	triesNewEntry := slices.ContainsFunc(nodes, func(node string) bool { return slices.Contains(in.NeedRebootTest, node) })
	if err := findWrongEntry(in); err != nil && triesNewEntry {
		return fmt.Errorf("no further entry is tested while one is known to be wrong: %w", err)
	}
	if err := t.ask(ctx, nodes); err != nil {
		return err
	}

	var losses []error
	for _, node := range nodes {
		// One reboot proves an entry for several nodes, or the right of an account.
		if len(named) == 0 && !slices.Contains(in.NeedRebootTest, node) {
			continue
		}

		err := t.drainer.While(ctx, node, func() error { return t.reboot(ctx, node) })
		if errors.Is(err, drain.ErrLoss) {
			losses = append(losses, err)
			continue
		} else if err != nil {
			return errors.Join(fmt.Errorf("testing node %s: %w", node, err), t.findUnseenVerdict(ctx, err))
		}

		if in, err = t.awaitResult(ctx, node); err != nil {
			return err
		}
		t.Say("PASSED: the power devices of node %s switch its machine.", node)
	}

	if len(named) == 0 && len(in.NeedRebootTest) == 0 {
		return nil
	}
	return errors.Join(losses...)
}

// findUnseenVerdict returns the failure that the leader knows, if the end of a test was not seen.
func (t *tester) findUnseenVerdict(ctx context.Context, end error) error {
	if !errors.Is(end, errNotRebooted) {
		return nil
	}

	in, err := t.askLeader(ctx)
	if err != nil {
		return err
	}
	return findWrongEntry(in)
}

// ask fails, before any node is touched, if one of them cannot be switched off, or if none can be drained.
func (t *tester) ask(ctx context.Context, nodes []string) error {
	t.Say("The test drains and reboots these nodes, one after another: %s.", text.Names(nodes))
	t.Say("With a wrong entry in the power file, another machine is off for some minutes.")

	var losses []error
	for _, node := range nodes {
		found, err := t.drainer.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("reading node %s: %w", node, err)
		}
		if !nodestate.Reported(found).Ready() {
			return fmt.Errorf("node %s is not Ready, so its stopping would prove nothing", node)
		}
		if err := t.check(ctx, node); err != nil {
			return err
		}

		switch pods, err := t.drainer.Pods(ctx, node); {
		case errors.Is(err, drain.ErrLoss):
			losses = append(losses, err)
			t.Say("Unless this has ended by its turn, %v.", err)
		case err != nil:
			return err
		default:
			t.Say("%s", drain.Describe(node, pods))
		}
	}

	if len(losses) == len(nodes) {
		return errors.Join(losses...)
	}
	if len(nodes) > 1 {
		t.Say("A pod that moves to a later node restarts again.")
	}
	return t.confirm(ctx)
}

// awaitResult returns the first report in which the leader no longer asks for the test of a node. If the connection to the
// test was lost, only this shows how it has ended.
func (t *tester) awaitResult(ctx context.Context, node string) (in status.Instance, err error) {
	patient := t.Progress
	patient.Timeout = min(patient.Timeout, resultTimeout)
	err = patient.Await(ctx, "the leader to accept the result", func() (err error) {
		if in, err = t.askLeader(ctx); err == nil {
			err = checkProven(in, node)
		}
		if err != nil {
			runner.Sleep(ctx, clock.RealClock{}, leaderPause)
		}
		return err
	})
	return in, err
}

func findWrongEntry(in status.Instance) error {
	isWrong := func(p status.Problem) bool {
		return p.Code == status.PowerTestFailed || p.Code == status.PowerWrongMachine
	}
	if i := slices.IndexFunc(in.Problems, isWrong); i >= 0 {
		return errors.New(in.Problems[i].Message + "; " + in.Problems[i].Remedy)
	}
	return nil
}

func checkProven(in status.Instance, node string) error {
	// The next test could switch off a machine that this one has shown to be wrongly named.
	if err := findWrongEntry(in); err != nil {
		return err
	}
	if slices.Contains(in.NeedRebootTest, node) {
		return errors.New("node " + node + " is not proven; if this lasts, repeat its test")
	}
	return nil
}
