package fencetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// prepare refuses a test that cannot run, before anything is created. It returns the writer's node.
func (t *test) prepare(ctx context.Context) (*v1.Node, error) {
	for _, step := range []func(context.Context) error{t.chooseKind, t.followFailure, t.checkNoFreeVolume} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	if t.image = cmp.Or(t.image, t.installed.Container.Image); t.image == "" {
		return nil, fmt.Errorf("no leading pod of ha-sidecar was found in namespace %s; try again in a few seconds, or name its image with --image", t.installed.Namespace)
	}
	if t.node == "" {
		return nil, errors.New("the test takes the storage from a node, which may need a reboot afterwards; drain one, and name it with --node")
	}
	node, err := t.getNode(ctx, t.node)
	switch {
	case err != nil:
		return nil, err
	case !nodestate.Reported(node).Ready():
		return nil, fmt.Errorf("node %s is not Ready", node.Name)
	}
	return node, t.checkDrained(ctx, node)
}

// installedFlag returns the items of a list among the leader's flags.
func (t *test) installedFlag(name string) (items []string) {
	words := strings.Fields(strings.ReplaceAll(coverage.CommandLine(t.installed.Container), name+" ", name+"="))
	for _, word := range words {
		if value, ok := strings.CutPrefix(word, name+"="); ok && value != "" {
			items = append(items, strings.Split(value, ",")...)
		}
	}
	return items
}

// chooseKind takes the class's declaration, unless --fence has set one.
func (t *test) chooseKind(ctx context.Context) error {
	name := classfence.DriverOf(t.class)
	driver, err := t.client.StorageV1().CSIDrivers().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		driver = nil
	} else if err != nil {
		return fmt.Errorf("reading CSIDriver %s: %w", name, err)
	}
	flag, _ := classfence.ParseFlag(t.installedFlag("--class-fences")) // the leader would not run with an invalid one
	t.declared, err = classfence.Declared(t.class, flag[t.class.Name], driver)
	if err != nil && t.kind == "" {
		return fmt.Errorf("the declaration of StorageClass %s is refused: %w", t.class.Name, err)
	}
	if t.kind = cmp.Or(t.kind, t.declared); t.kind == classfence.None {
		return fmt.Errorf("StorageClass %s declares no fence; choose one with --fence=detach or --fence=network", t.class.Name)
	}
	if err := t.kind.Check(name, driver); err != nil {
		return fmt.Errorf("%s is no fence, whatever a test on a healthy node would show: %w", t.kind, err)
	}
	return nil
}

// followFailure repeats a failed test on its node, since a pass on another does not show that the cause is gone.
func (t *test) followFailure(ctx context.Context) error {
	results, err := classfence.ReadResults(ctx, t.configMaps())
	if err != nil {
		return err
	}
	var nodes []string
	for _, failure := range results.Failures(t.class, t.kind) {
		if failure.Node == "" {
			continue
		}
		if _, err := t.getNode(ctx, failure.Node); err == nil {
			nodes = append(nodes, failure.Node)
		} else if !apierrors.IsNotFound(err) {
			return err
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	if t.node = cmp.Or(t.node, nodes[0]); !slices.Contains(nodes, t.node) {
		return fmt.Errorf("this fence has failed its test on node %s, and only a pass there replaces that; use --node=%[1]s", nodes[0])
	}
	t.progress("This fence has failed its last test on node %s; a pass will replace that result", t.node)
	return nil
}
