//go:build integration

package binary

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

func TestUnknownFlag(t *testing.T) {
	t.Parallel()
	wantExit(t, 2, []string{"--no-such-flag"}, "--no-such-flag", "--help")
}

func TestFlagsThatContradict(t *testing.T) {
	t.Parallel()
	wantExit(t, 2, []string{"--failover-mode=enforce", "--leader-election=false"}, "--failover-mode=enforce", "--leader-election=false")
}

func TestAddressIsNotASocket(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	must(t, os.WriteFile(file, nil, 0o600))
	wantExit(t, 1, []string{"--csi-address=" + file}, file, "regular file", "set --csi-address")
	wantExit(t, 1, []string{"--csi-address=" + dir}, dir, "directory", "set --csi-address")
}

func TestNoDriverAtTheSocket(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "none.sock")
	wantExit(t, 1, []string{"--csi-address=" + missing, "--csi-connect-timeout=1s"}, missing, "start the driver")
	silent := csiclienttest.Mute(t, "")
	wantExit(t, 1, []string{"--csi-address=" + silent, "--csi-connect-timeout=1s"}, silent, "does not answer")
	web := csiclienttest.Mute(t, "HTTP/1.1 400 Bad Request\r\n\r\n")
	wantExit(t, 1, []string{"--csi-address=" + web, "--csi-connect-timeout=1s"}, web, "gRPC")
}

func TestDriverThatCannotBeUsed(t *testing.T) {
	t.Parallel()
	driver := csiclienttest.Start(t)
	driver.SetName("not a name")
	wantExit(t, 1, []string{"--csi-address=" + driver.Path}, driver.Path, "not a name", "GetPluginInfo")
}

func TestMissingKubeconfig(t *testing.T) {
	t.Parallel()
	driver := csiclienttest.Start(t)
	address := "--csi-address=" + driver.Path
	wantExit(t, 1, []string{address, "--kubeconfig=/nonexistent"}, "--kubeconfig", "/nonexistent")
	wantExit(t, 1, []string{address}, "--kubeconfig") // outside a cluster
}

func TestLeasesNeedANamespace(t *testing.T) {
	r := sharedRig(t)
	address := "--csi-address=" + driverSocket()
	wantExit(t, 1, []string{address, "--kubeconfig=" + r.Cluster.Kubeconfig(), "--leader-election-namespace=nowhere"},
		"lease nowhere/", "create the namespace")
	wantExit(t, 2, []string{address, "--kubeconfig=" + r.Cluster.Kubeconfig()}, "--leader-election-namespace")
}
