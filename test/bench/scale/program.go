package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// program is what is measured.
type program struct {
	name, title string
	// path is empty for a program of bin/.
	path string
	// command is empty for a sidecar, which gets the driver's socket.
	command string
	flags   []string
	// caches are the large ones, which client-go logs when they are warm. Without any, /readyz is asked.
	caches []string
}

var (
	election = []string{"--leader-election", "--leader-election-namespace=kube-public", "-v=2"}

	ours = program{name: "ha-sidecar", title: "ha-sidecar", flags: []string{
		"--controllers=*,resizer,snapshotter",
		"--leader-election-namespace=kube-system", "--failover-mode=enforce", "--fence=detach", "--max-failing-nodes=100%", logSurveys,
	}}
	allDrivers = program{name: "ha-sidecar", title: "ha-sidecar cluster", command: "cluster", flags: []string{
		"--leader-election-namespace=kube-system", "--failover-mode=enforce", "--max-failing-nodes=100%", logSurveys,
	}}
	upstream = []program{
		{name: "csi-provisioner", title: "external-provisioner", flags: election, caches: []string{"PersistentVolume", "PersistentVolumeClaim", "VolumeAttachment"}},
		{name: "csi-attacher", title: "external-attacher", flags: election, caches: []string{"PersistentVolume", "VolumeAttachment"}},
		{name: "csi-resizer", title: "external-resizer", flags: election, caches: []string{"PersistentVolume", "PersistentVolumeClaim", "Pod"}},
		{name: "csi-snapshotter", title: "external-snapshotter", flags: election, caches: []string{"VolumeSnapshotContent"}},
	}
)

// otherBuild is ours from another file. It has its own Leases, so that both lead.
func otherBuild(path string) program {
	return program{name: "ha-sidecar-before", title: "ha-sidecar, before", path: path, flags: append(slices.Clone(ours.flags), "--leader-election-namespace=default")}
}

func (p program) isHASidecar() bool { return len(p.caches) == 0 }

func findProgram(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return exec.LookPath(path)
}

// locate returns a path that ends in the program's name, by which the audit log knows its requests.
func (c *cluster) locate(p program) (string, error) {
	if p.path == "" {
		return rig.Program(p.name)
	}
	_ = os.Remove(c.Path(p.name)) // the program may have run before
	return c.Path(p.name), os.Symlink(p.path, c.Path(p.name))
}

// running is a program whose caches are warm.
type running struct {
	program
	*process.Process
	url       string
	warmAfter time.Duration
}

func (c *cluster) run(ctx context.Context, p program) (*running, error) {
	path, errPath := c.locate(p)
	endpoint, errEndpoint := world.FreeEndpoint(ctx)
	if err := errors.Join(errPath, errEndpoint); err != nil {
		return nil, err
	}
	log, err := os.Create(c.Path("logs", p.name+".log"))
	if err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, log.Close)

	args := []string{cmp.Or(p.command, "--csi-address="+c.Path("driver.sock")), "--kubeconfig=" + c.Kubeconfig(), "--http-endpoint=" + endpoint}
	if p.isHASidecar() {
		// This is not among p.flags: it needs the endpoint, and the sidecar that populates the first node has none.
		args = append(args, "--enable-pprof")
	}

	r, started := &running{program: p, url: "http://" + endpoint}, time.Now()
	if r.Process, err = process.Start(process.Config{Path: path, Args: append(args, p.flags...), Log: log}); err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, func() error { defer r.Kill(); return r.Err() })
	err = world.Await(ctx, "the caches of "+p.title+" are warm", func() (bool, error) {
		if p.isHASidecar() {
			return world.Get(ctx, r.url+"/readyz", io.Discard) == nil, r.Err()
		}
		logged, err := os.ReadFile(log.Name())
		cold := func(kind string) bool {
			return !regexp.MustCompile(`Caches populated.*v1\.` + kind + `\b`).Match(logged)
		}
		return !slices.ContainsFunc(p.caches, cold), errors.Join(err, r.Err())
	})
	r.warmAfter = time.Since(started)
	return r, err
}
