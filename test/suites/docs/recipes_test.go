//go:build integration

package docs

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// recipeValues are the values of our chart that the driver's half of a recipe must agree with.
type recipeValues struct {
	ServiceAccount struct{ Name string }
	Driver         struct{ Name string }
	Sidecar        struct{ Controllers []string }
	Failover       struct{ Fence string }
}

// recipe is a folder of deploy/recipes.
type recipe struct {
	name    string
	ourFile string
	ours    recipeValues
	// theirs is the text of the values for the vendor's chart, which is not available to the test.
	theirs string
}

func forEachRecipe(t *testing.T, check func(*testing.T, recipe)) {
	t.Helper()
	forRecipesExcept(t, "", check)
}

func forRecipesExcept(t *testing.T, except string, check func(*testing.T, recipe)) {
	t.Helper()
	root, err := rig.Root()
	rig.Must(t, err)
	files, err := filepath.Glob(filepath.Join(root, "deploy", "recipes", "*", "ha-sidecar.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no recipes were found: %v", err)
	}
	for _, file := range files {
		name := filepath.Base(filepath.Dir(file))
		if name == except {
			continue
		}
		t.Run(name, func(t *testing.T) {
			ours, err := os.ReadFile(file)
			rig.Must(t, err)
			theirs, err := os.ReadFile(filepath.Join(filepath.Dir(file), "driver.yaml"))
			rig.Must(t, err)
			rig.Must(t, yaml.Unmarshal(theirs, new(map[string]any)))
			r := recipe{name: name, ourFile: file, theirs: string(theirs)}
			rig.Must(t, yaml.Unmarshal(ours, &r.ours))
			check(t, r)
		})
	}
}

// forEachChartRecipe leaves out Rook, whose operator decides which containers run.
func forEachChartRecipe(t *testing.T, check func(*testing.T, recipe)) {
	t.Helper()
	forRecipesExcept(t, "rook", check)
}

func TestRecipesGiveTheRolesToTheDriversAccount(t *testing.T) {
	helm, err := rig.Program("helm")
	rig.Must(t, err)
	forEachRecipe(t, func(t *testing.T, r recipe) {
		out, err := command(t, helm, "template", "ha-sidecar", "deploy/kubernetes/ha-sidecar", "-n", "csi", "-f", r.ourFile).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		var kinds, roles []string
		for decoder := yaml.NewYAMLOrJSONDecoder(strings.NewReader(string(out)), 4096); ; {
			var obj rbacv1.RoleBinding // other kinds have no subjects
			if err = decoder.Decode(&obj); errors.Is(err, io.EOF) {
				break
			}
			rig.Must(t, err)
			kinds = append(kinds, obj.Kind)
			if slices.Contains(obj.Subjects, rbacv1.Subject{Kind: "ServiceAccount", Name: r.ours.ServiceAccount.Name, Namespace: "csi"}) {
				roles = append(roles, obj.RoleRef.Name[strings.LastIndex(obj.RoleRef.Name, "-")+1:])
			}
		}
		want := []string{"attacher", "core", "failover", "hacontroller", "health", "heartbeats", "holds", "leases", "proofs", "tolerations"}
		if r.ours.Failover.Fence == "network" {
			want = append(want, "addresses", "fences", "secrets")
		}
		slices.Sort(want)
		if slices.Sort(roles); !slices.Equal(roles, want) {
			t.Errorf("%s has the roles %v, want %v", r.ours.ServiceAccount.Name, roles, want)
		}
		if slices.Contains(kinds, "Deployment") || slices.Contains(kinds, "CSIDriver") || !slices.Contains(kinds, "DaemonSet") {
			t.Errorf("want the node monitor, and nothing that the driver's chart has: %v", kinds)
		}
	})
}

var (
	// recipeFlag matches a flag in a list. Some charts add the dashes themselves.
	recipeFlag = regexp.MustCompile(`(?m)^ +- (?:--)?([a-z-]+=\S+)$`)
	holdKey    = regexp.MustCompile(regexp.QuoteMeta(holdPrefix) + `([a-z.-]+)`)
)

// args are the flags that the recipe gives to ha-sidecar.
func (r recipe) args() (args []string) {
	for _, m := range recipeFlag.FindAllStringSubmatch(r.theirs, -1) {
		args = append(args, "--"+m[1])
	}
	return args
}

func parseFlags(t *testing.T, args []string) *app.Options {
	t.Helper()
	opts, flags := app.NewOptions(), pflag.NewFlagSet("ha-sidecar", pflag.ContinueOnError)
	opts.AddFlags(flags)
	rig.Must(t, flags.Parse(args))
	return opts
}

func TestRecipesPassFlagsThatFitTheirRoles(t *testing.T) {
	forEachRecipe(t, func(t *testing.T, r recipe) {
		opts := parseFlags(t, r.args())
		if opts.Failover.Mode != "observe" {
			t.Errorf("the recipe starts in %s", opts.Failover.Mode)
		}
		opts.Failover.Mode = "enforce"
		rig.Must(t, errors.Join(opts.Validate()...))
		if !slices.Equal(opts.Controllers, r.ours.Sidecar.Controllers) {
			t.Errorf("--controllers is %v, but the roles are for %v", opts.Controllers, r.ours.Sidecar.Controllers)
		}
		if (opts.Failover.Fence == "network") != (r.ours.Failover.Fence == "network") {
			t.Errorf("--fence is %s, but the roles are for %q", opts.Failover.Fence, r.ours.Failover.Fence)
		}
		for _, m := range holdKey.FindAllStringSubmatch(r.theirs, -1) {
			if m[1] != r.ours.Driver.Name {
				t.Errorf("the node plugin tolerates the hold of %s, but the driver is %s", m[1], r.ours.Driver.Name)
			}
		}
	})
}

// vendorArgs are the arguments of csi-resizer and csi-snapshotter, by controller, as the vendor's chart renders
// them in the recipe's version. $(ADDRESS) is expanded.
var vendorArgs = map[string]map[string]string{
	"ebs": {
		"resizer": `--timeout=60s --extra-modify-metadata --csi-address=/var/lib/csi/sockets/pluginproxy/csi.sock --v=2
			--handle-volume-inuse-error=false --leader-election=true --kube-api-qps=20 --kube-api-burst=100 --workers=100
			--retry-interval-max=30m --feature-gates=VolumeAttributesClass=false`,
		"snapshotter": `--csi-address=/var/lib/csi/sockets/pluginproxy/csi.sock --leader-election=true --v=2 --extra-create-metadata
			--kube-api-qps=20 --kube-api-burst=100 --worker-threads=100 --retry-interval-max=30m`,
	},
	"ceph-rbd": { // v3.12.2, whose flags are older than those below
		"resizer": `--v=1 --csi-address=unix:///csi/csi-provisioner.sock --timeout=60s --leader-election --retry-interval-start=500ms
			--handle-volume-inuse-error=false --feature-gates=RecoverVolumeExpansionFailure=true`,
		"snapshotter": `--csi-address=unix:///csi/csi-provisioner.sock --v=1 --timeout=60s --leader-election=true
			--extra-create-metadata=true --enable-volume-group-snapshots=false`,
	},
	"cephfs": {
		"resizer": `--v=1 --csi-address=unix:///csi/csi-provisioner.sock --timeout=60s --leader-election --retry-interval-start=500ms
			--handle-volume-inuse-error=false --feature-gates=RecoverVolumeExpansionFailure=true --automaxprocs=true`,
		"snapshotter": `--csi-address=unix:///csi/csi-provisioner.sock --v=1 --timeout=60s --leader-election=true
			--extra-create-metadata=true --automaxprocs=true --feature-gates=CSIVolumeGroupSnapshot=false`,
	},
	"proxmox": {
		"resizer":     `-v=5 --csi-address=unix:///csi/csi.sock --timeout=3m --handle-volume-inuse-error=false --leader-election`,
		"snapshotter": `-v=5 --csi-address=unix:///csi/csi.sock --timeout=3m --leader-election`,
	},
	"cinder": {
		"resizer":     `-v=2 --csi-address=/var/lib/csi/sockets/pluginproxy/csi.sock --timeout=3m --handle-volume-inuse-error=false --leader-election=true`,
		"snapshotter": `-v=2 --csi-address=/var/lib/csi/sockets/pluginproxy/csi.sock --timeout=3m --leader-election=true`,
	},
	"democratic-csi": {
		"resizer":     `--v=5 --leader-election --leader-election-namespace=csi --timeout=90s --workers=10 --csi-address=/csi-data/csi.sock`,
		"snapshotter": `--v=5 --leader-election --leader-election-namespace=csi --timeout=90s --worker-threads=10 --csi-address=/csi-data/csi.sock`,
	},
}

func TestVendorsResizerAndSnapshotterArgumentsAreAccepted(t *testing.T) {
	forEachChartRecipe(t, func(t *testing.T, r recipe) {
		for _, controller := range []string{"resizer", "snapshotter"} {
			args := strings.Fields(vendorArgs[r.name][controller])
			if len(args) == 0 {
				t.Fatalf("vendorArgs lacks the %s", controller)
			}
			if err := errors.Join(parseFlags(t, append(args, "--controllers="+controller)).Validate()...); err != nil {
				t.Errorf("%s: %v", controller, err)
			}
		}
	})
}
