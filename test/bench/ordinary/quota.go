package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// A kubelet turns a CPU limit of 100m into these microseconds of CPU in each period.
	quotaMicros  = "10000"
	periodMicros = "100000"
)

// quota is a cgroup with a CPU limit of 100m.
type quota struct{ dir string }

// newQuota creates the cgroup at the top of the hierarchy that has the CPU controller, with cgroup v1 or v2.
func newQuota(name string) (*quota, error) {
	parent := cgroupRoot
	settings := map[string]string{"cpu.max": quotaMicros + " " + periodMicros}
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cpu", "cpu.cfs_quota_us")); err == nil {
		parent = filepath.Join(cgroupRoot, "cpu")
		settings = map[string]string{"cpu.cfs_quota_us": quotaMicros, "cpu.cfs_period_us": periodMicros}
	}

	dir, err := os.MkdirTemp(parent, "ha-bench-"+name+"-")
	if err != nil {
		return nil, fmt.Errorf("creating a cgroup: %w", err)
	}

	q := &quota{dir: dir}
	for file, value := range settings {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(value), 0o600); err != nil {
			return nil, errors.Join(fmt.Errorf("setting a CPU limit, which needs the cpu controller in %s: %w", parent, err), q.remove())
		}
	}
	return q, nil
}

// wrap returns a command that joins the cgroup and then becomes the given one. Go's runtime thus finds the limit when
// it starts, and chooses GOMAXPROCS as it does in a container.
func (q *quota) wrap(command []string) []string {
	const script = `echo $$ > "$0" && exec "$@"`
	return append([]string{"/bin/sh", "-c", script, filepath.Join(q.dir, "cgroup.procs")}, command...)
}

// throttledPeriods returns in how many periods the cgroup has used up its quota.
func (q *quota) throttledPeriods() (periods int, _ error) {
	stat, err := os.ReadFile(filepath.Join(q.dir, "cpu.stat"))
	if err != nil {
		return 0, err
	}

	_, after, _ := strings.Cut(string(stat), "nr_throttled ")
	if _, err := fmt.Sscan(after, &periods); err != nil {
		return 0, fmt.Errorf("reading nr_throttled of %s: %w", q.dir, err)
	}
	return periods, nil
}

// remove removes the cgroup, whose processes must have ended.
func (q *quota) remove() error { return os.Remove(q.dir) }
