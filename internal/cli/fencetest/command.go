// Package fencetest is the command fence test. It fences a writer of a scratch volume, with the user's rights (ADR 51).
//
//	command.go  reads the command line, and prepare.go refuses a test that cannot run
//	sorts.go    plays a round for each sort of volume that the class has
//	node.go     checks that the node is drained, and keeps other volumes off it
//	record.go   stores what a run creates, and cleanup.go removes that
//	scratch.go  has the claim and the pods; inpod.go runs in them, and session.go asks the writer
//	steps.go    gathers the evidence, with the fence of detach.go or network.go and the waits of progress.go
//	verdict.go  judges it, and conclude.go stores and prints the result
package fencetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// Exit codes.
const (
	exitError        = 1
	exitUsage        = 2
	exitFailed       = 3
	exitInconclusive = 4
)

// minTimeout has room for the writes behind the fence.
const minTimeout = 10 * time.Second

const help = `test creates a scratch claim of a StorageClass and a pod that writes to it, and sets the fence while
the pod writes. It then reads the volume from another node. No write that began after the fence was
acknowledged may succeed or arrive. ha-sidecar never uses a fence that has failed.

This is repeated for each kind of volume that the class has: ReadWriteOnce or ReadWriteMany, disk or
share, and each backend. The node must be drained, because it needs a reboot if its writes hang.

Exit codes:
  0  passed
  1  the test was refused or interrupted, or it could not store its pass or clean up
  2  the command line is wrong
  3  failed
  4  inconclusive; an earlier result stays`

type options struct {
	fence, node, image string
	size               resource.QuantityValue
	user               int64
	timeout            time.Duration
	onlyCleanup        bool
	unmounted          bool
}

// test is one run of the command.
type test struct {
	options
	out   io.Writer
	began time.Time

	config    *rest.Config
	client    kubernetes.Interface
	dynamic   dynamic.Interface
	installed statuscmd.Installation

	class          *storagev1.StorageClass
	kind, declared classfence.Kind
	record         record
	recordUID      types.UID
	sorts          []classfence.Sort
	shape          shape
	seen           evidence
}

// NewCommand returns fence, with test and further subcommands. The errors of test are for statuscmd.Exit.
func NewCommand(more ...*cobra.Command) *cobra.Command {
	fence := &cobra.Command{Use: "fence", Short: "Test the fence of a StorageClass", RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return statuscmd.WithCode(exitUsage, fmt.Errorf("unknown command %q", args[0]))
		}
		return cmd.Help()
	}}
	fence.AddCommand(append(more, newTestCommand())...)
	return fence
}

func newTestCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "test CLASS", Short: "Prove that the fence of a StorageClass stops a writer", Long: help, ValidArgsFunction: cobra.NoFileCompletions,
		Example: "  fence test fast --node=worker-3 --fence=detach  before you declare the fence\n" +
			"  fence test ceph-block --node=worker-3           the fence that the class declares\n" +
			"  fence test --cleanup                            after a test was killed",
	}
	t := &test{options: options{size: resource.QuantityValue{Quantity: resource.MustParse("1Gi")}}}
	connection, fs := statuscmd.NewConnection(cmd), cmd.Flags()
	fs.Lookup("namespace").Usage = "namespace of the scratch claim and its pods; empty: ha-sidecar's"
	fs.StringVar(&t.fence, "fence", "", "detach or network; empty: what the class declares")
	fs.StringVar(&t.node, "node", "", "node of the writer, which must be drained")
	fs.StringVar(&t.image, "image", "", "ha-sidecar's image, for the pods; empty: that of the leader")
	fs.Var(&t.size, "size", "size of the scratch claim")
	fs.Int64Var(&t.user, "run-as-user", imageUser, "user and fsGroup of the pods")
	fs.DurationVar(&t.timeout, "timeout", 5*time.Minute, "limit for each step")
	fs.BoolVar(&t.onlyCleanup, "cleanup", false, "only remove what an earlier test has left")
	fs.BoolVar(&t.unmounted, "unmounted", false, "with --cleanup: you have checked that a stuck mount is gone, without a reboot")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		class, err := t.parse(args)
		if err != nil {
			return statuscmd.WithCode(exitUsage, err)
		}
		// Neither a closed terminal nor a closed pipe may skip the cleanup.
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		signal.Ignore(syscall.SIGPIPE)
		t.out, t.began = cmd.OutOrStdout(), time.Now()
		if err := t.connect(ctx, connection, class); err != nil {
			return statuscmd.WithCode(exitError, err)
		}
		if code, err := t.run(ctx, cmp.Or(connection.Namespace(), t.installed.Namespace)); code != 0 {
			return statuscmd.WithCode(code, err)
		}
		return nil
	}
	return cmd
}

// kindPrefix is what kubectl puts before the name of a class or a node.
var kindPrefix = regexp.MustCompile(`^(sc|storageclass(es)?(\.storage\.k8s\.io)?|no|nodes?)/`)

func objectName(arg string) string {
	return kindPrefix.ReplaceAllString(strings.ToLower(strings.TrimSpace(arg)), "")
}

func (t *test) parse(args []string) (class string, err error) {
	if t.fence != "" {
		if t.kind, err = classfence.Parse(t.fence); err != nil || t.kind == classfence.None {
			return "", fmt.Errorf("--fence=%s: use detach or network", t.fence)
		}
	}
	class, t.node = objectName(strings.Join(args, "")), objectName(t.node)
	switch {
	case len(args) > 1, class == "" && !t.onlyCleanup:
		return "", errors.New("name one StorageClass")
	case t.unmounted && !t.onlyCleanup:
		return "", errors.New("--unmounted needs --cleanup")
	case t.timeout < minTimeout:
		return "", fmt.Errorf("--timeout=%v: give at least %v", t.timeout, minTimeout)
	case t.size.Sign() <= 0:
		return "", errors.New("--size must be positive")
	case t.user < 0:
		return "", errors.New("--run-as-user must not be negative")
	}
	return class, nil
}

// connect reads the class, if one is named, and finds the ha-sidecar that reads its results.
func (t *test) connect(ctx context.Context, connection *statuscmd.Connection, class string) (err error) {
	if t.client, t.config, err = connection.Open(ctx); err != nil {
		return err
	}
	if t.dynamic, err = dynamic.NewForConfig(t.config); err != nil {
		return fmt.Errorf("creating a client from the kubeconfig: %w", err)
	}
	var sidecarLease string
	if class != "" {
		if t.class, err = t.client.StorageV1().StorageClasses().Get(ctx, class, metav1.GetOptions{}); err != nil {
			return fmt.Errorf("reading the StorageClass: %w", err)
		}
		driver := classfence.DriverOf(t.class)
		if strings.Contains(driver, "/") {
			return fmt.Errorf("provisioner %s is not a CSI driver, and so has no fence", driver)
		}
		sidecarLease = leader.SanitizeName(coverage.LeasePrefix + strings.ToLower(driver))
	}
	t.installed, err = connection.Find(ctx, sidecarLease)
	return err
}

// run returns the exit code, and what remains to be printed.
func (t *test) run(ctx context.Context, namespace string) (int, error) {
	if err := t.cleanUpEarlier(ctx); err != nil {
		return exitError, err
	}
	if t.onlyCleanup {
		t.sayf("Nothing is left of an earlier test in namespace %s.", t.installed.Namespace)
		return 0, nil
	}
	node, err := t.prepare(ctx)
	if err != nil {
		return exitError, err
	}
	return t.testSorts(ctx, func(s shape) (int, error) { return t.playRound(ctx, namespace, node, s) })
}

// playRound tests one scratch volume, from its creation to its deletion.
func (t *test) playRound(ctx context.Context, namespace string, node *v1.Node, s shape) (int, error) {
	t.shape, t.seen = s, evidence{}
	err := t.createRecord(context.WithoutCancel(ctx), namespace)
	if err != nil {
		return exitError, err
	}
	defer t.startHeartbeat(ctx)()
	if err = t.gather(ctx, node); ctx.Err() != nil {
		t.progress("Interrupted. If you interrupt the cleanup too, finish it with fence test --cleanup")
		err = errInterrupted
	}
	return t.conclude(context.WithoutCancel(ctx), err)
}
