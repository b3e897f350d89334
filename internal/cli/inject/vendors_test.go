package inject

import (
	"path"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
)

// vendorArgs are the arguments of csi-resizer and csi-snapshotter, by controller, as the vendor's chart renders
// them in the version that docs/sidecar/recipes.md names.
// $(ADDRESS) is expanded.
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
	for vendor, sidecars := range vendorArgs {
		for controller, args := range sidecars {
			if err := app.CheckArgs(append(strings.Fields(args), "--controllers="+controller)); err != nil {
				t.Errorf("the %s of %s: %v", controller, vendor, err)
			}
		}
	}
}

func TestVendorsResizerAndSnapshotterAreReplaced(t *testing.T) {
	mountSocket := func(pod *v1.PodSpec) {
		for i, c := range pod.Containers {
			own, err := flagsOf(c)
			must(t, err)
			pod.Containers[i].VolumeMounts[0].MountPath = path.Dir(own.socketPath())
		}
	}

	for vendor, args := range vendorArgs {
		t.Run(vendor, func(t *testing.T) {
			input := driverWith("csi-resizer "+args["resizer"]+"; csi-snapshotter "+args["snapshotter"], mountSocket)
			wantWords(t, inject(t, input), "--controllers=resizer,snapshotter", "--resizer-timeout=", "!csi-resizer", "!csi-snapshotter")
		})
	}
}
