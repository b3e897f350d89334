package fencetest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
)

// prepare refuses a test that cannot run, before anything is changed.
func (t *test) prepare(ctx context.Context) error {
	for _, step := range []func(context.Context) error{t.chooseKind, t.checkAddons, t.followFailure} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	if err := cmp.Or(scratch.CheckOwnDirectory(t.class), scratch.CheckNoFreeVolume(ctx, t.client, t.class.Name, t.Size.Quantity)); err != nil {
		return err
	}
	return t.UseImageOf(t.installed)
}

// installedFlag returns the items of a list among the leader's flags.
func (t *test) installedFlag(name string) (items []string) {
	words := strings.Fields(coverage.CommandLine(t.installed.Container))
	for flag := range kube.Flags(words) {
		if flag.Name == name && flag.Value != "" {
			items = append(items, strings.Split(flag.Value, ",")...)
		}
	}
	return items
}

// flaggedKind returns the fence that the leader's flags declare for the class, or "".
func (t *test) flaggedKind() classfence.Kind {
	flag, _ := classfence.ParseFlag(t.installedFlag("class-fences")) // the leader would not run with an invalid one
	return flag[t.class.Name]
}

// chooseKind takes --fence, or else the class's declaration, or else the fence that its driver may have.
func (t *test) chooseKind(ctx context.Context) (err error) {
	name := classfence.DriverOf(t.class)
	t.driver, err = t.client.StorageV1().CSIDrivers().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		t.driver = nil
	} else if err != nil {
		return fmt.Errorf("reading CSIDriver %s: %w", name, err)
	}

	t.declared, err = classfence.Declared(t.class, t.flaggedKind(), t.driver)
	if err != nil && t.kind == "" {
		return fmt.Errorf("its declaration is refused: %w", err)
	}

	t.kind = cmp.Or(t.kind, t.declared)
	if t.kind == classfence.None {
		proposed, why := classfence.Propose(t.class, t.driver)
		t.kind = proposed
		if proposed == classfence.None {
			return fmt.Errorf("it is not known to have a fence, because %s; use the power fence, or choose one with --fence", why)
		}
	}

	if err := t.kind.Check(name, t.driver); err != nil {
		return fmt.Errorf("%s is no fence, whatever a test on a healthy node would show: %w", t.kind, err)
	}
	return nil
}

// checkAddons refuses a network fence that nothing would set.
func (t *test) checkAddons(ctx context.Context) error {
	if !t.kind.BlocksAddresses() {
		return nil
	}
	return fenceaddress.CheckServed(ctx, t.dynamic, classfence.DriverOf(t.class))
}

// followFailure repeats a failed test on its node, since a pass on another does not show that the cause is gone.
func (t *test) followFailure(ctx context.Context) error {
	results, err := classfence.ReadResults(ctx, t.configMaps())
	if err != nil {
		return err
	}

	// A failure on a node that has been deleted cannot be repeated there.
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

	t.node = cmp.Or(t.node, nodes[0])
	if !slices.Contains(nodes, t.node) {
		return fmt.Errorf("this fence has failed its test on node %s, and only a pass there replaces that; use --node=%[1]s", nodes[0])
	}
	t.Step("This fence has failed its last test on node %s; a pass will replace that result", t.node)
	return nil
}
