// Package fencetest is the command fence test. It fences a writer of a scratch volume, with the user's rights (ADR 51).
//
//	command.go  reads the command line, and run.go tests its classes on one node, which choose.go finds
//	prepare.go  refuses a test that cannot run, and probe.go one whose network fence could not be lifted
//	sorts.go    plays a round for each sort of volume that the class has
//	node.go     keeps other volumes off the node, and checks that it is drained for a network fence
//	record.go   stores what a run creates, and cleanup.go removes that
//	scratch.go  has the claim and the pods, which package scratch builds; session.go asks the writer
//	steps.go    gathers the evidence, with the fence of detach.go or network.go
//	verdict.go  judges it, and conclude.go stores and prints the result
//	declare.go  declares a fence that has passed
package fencetest

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/wordwrap"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// minTimeout has room for the writes behind the fence.
const minTimeout = 10 * time.Second

const help = `test proves that a storage fence stops a writer, and declares the fence if ha-
sidecar knows the driver. Without CLASS, it tests each StorageClass that needs
a test. It chooses a node, and asks first. For the fence detach, no pod
restarts. For the fence network, it drains that node, and uncordons it at the
end. If the node's writes hang, it needs a drain and a reboot afterwards.

The test creates a scratch claim and a pod that writes to it, and sets the
fence while the pod writes. It then reads the volume from another node. No
write that began after the fence was acknowledged may succeed or arrive. This
is repeated for each kind of volume that the class has: ReadWriteOnce or
ReadWriteMany, disk or share, and each backend. ha-sidecar never uses a fence
that has failed.

Exit codes:
  0  passed
  1  the test was refused or interrupted, or it could not store its pass or clean up
  2  the command line is wrong
  3  failed
  4  inconclusive; an earlier result stays`

type options struct {
	statuscmd.Progress
	scratch.Options
	node            string
	kind            classfence.Kind
	onlyCleanup     bool
	unmounted       bool
	disableEviction bool
}

// test is the test of one class. Without a class, it only cleans up.
type test struct {
	options
	connection *statuscmd.Connection
	client     kubernetes.Interface
	dynamic    dynamic.Interface
	installed  statuscmd.Installation

	class *storagev1.StorageClass
	// driver is nil if the class has no CSIDriver.
	driver    *storagev1.CSIDriver
	declared  classfence.Kind
	record    record
	recordUID types.UID
	sorts     []classfence.Sort
	shape     shape
	seen      evidence
	// rehearsed is the network fence that the class suggests, or nil.
	rehearsed *volume.NetworkFence
	// guessesAddresses is true if the storage may see the node at addresses that the network fence leaves out.
	guessesAddresses bool
	// isPassStored is true once the pass of a round is stored.
	isPassStored bool
}

// NewCommand returns fence, with its subcommand test. The errors of test are for statuscmd.Exit.
func NewCommand() *cobra.Command {
	fence := &cobra.Command{Use: "fence", Short: "Test the fences of the StorageClasses", RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return statuscmd.WithCode(scratch.ExitUsage, fmt.Errorf("unknown command %q", args[0]))
		}
		return cmd.Help()
	}}
	fence.AddCommand(newTestCommand())
	return fence
}

func newTestCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "test [CLASS]", Short: "Prove that the fences of the StorageClasses stop a writer", Long: help, ValidArgsFunction: cobra.NoFileCompletions,
		Example: "  fence test                       each class that needs a test\n" +
			"  fence test fast --node=worker-3  one class, on a node of your choice\n" +
			"  fence test --cleanup             after a test was killed",
	}
	r := &run{connection: statuscmd.NewConnection(cmd), confirm: statuscmd.AddYes(cmd)}

	fs := cmd.Flags()
	fs.Lookup("namespace").Usage = "namespace of the scratch claim and its pods; empty: ha-sidecar's"
	fence := fs.String("fence", "", "detach or network; empty: what the class declares, or else what its driver may have")
	fs.StringVar(&r.node, "node", "", "node of the writer; empty: the one with the fewest stateful pods")
	fs.BoolVar(&r.disableEviction, "disable-eviction", false, "for the network fence, drain the node in spite of disruption budgets")
	r.AddFlags(fs)
	fs.DurationVar(&r.Timeout, "timeout", 5*time.Minute, "limit for each step")
	fs.BoolVar(&r.onlyCleanup, "cleanup", false, "only remove what an earlier fence test or power test has left")
	fs.BoolVar(&r.unmounted, "unmounted", false, "with --cleanup: you have checked that a stuck mount is gone, without a reboot")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cmd.SetErr(wordwrap.ForTerminal(cmd.ErrOrStderr()))
		class, err := r.parse(args, *fence)
		if err != nil {
			return statuscmd.WithCode(scratch.ExitUsage, err)
		}

		ctx, stop := drain.UntilSignal(cmd.Context())
		defer stop()
		r.Out = wordwrap.ForTerminal(cmd.OutOrStdout())
		r.Began = time.Now()

		code, err := r.start(ctx, class)
		if code != 0 {
			return statuscmd.WithCode(code, err)
		}
		statuscmd.PrintNext(cmd, r.next)
		return nil
	}
	return cmd
}

func (o *options) parse(args []string, fence string) (class string, err error) {
	if fence != "" {
		o.kind, err = classfence.Parse(fence)
		if err != nil || o.kind == classfence.None {
			return "", fmt.Errorf("--fence=%s: use detach or network", fence)
		}
	}

	class = scratch.ObjectName(strings.Join(args, ""))
	o.node = scratch.ObjectName(o.node)
	switch {
	case len(args) > 1, len(args) == 1 && class == "":
		return "", errors.New("name one StorageClass, or none to test all that need it")
	case class == "" && fence != "":
		return "", errors.New("--fence needs the name of a StorageClass")
	case o.unmounted && !o.onlyCleanup:
		return "", errors.New("--unmounted needs --cleanup")
	case o.Timeout < minTimeout:
		return "", fmt.Errorf("--timeout=%v: give at least %v", o.Timeout, minTimeout)
	}
	return class, o.Validate()
}
