package nodemonitor

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// sharesPerNode is close to the 110 pods that a kubelet runs by default.
const sharesPerNode = 100

// newMachineOfShares has a pod for each NFS share. addShare publishes one, and returns its lines of the mount table.
func newMachineOfShares(b *testing.B, shares int, addShare func(m *fullMachine, pod int, filesystem string) string) *fullMachine {
	m := &fullMachine{machine: newMachine(b)}
	m.drivers = volume.ClusterDrivers(nil, nil)

	var table strings.Builder
	for pod := range shares {
		filesystem := fmt.Sprintf("0:%d / PATH rw - nfs4 filer:/export/%d rw\n", 100+pod, pod)
		table.WriteString(addShare(m, pod, filesystem))
		m.addContainer(pod, filesystem)
	}

	m.mounts = func() ([]*mountinfo.Info, error) {
		return mountinfo.GetMountsFromReader(strings.NewReader(table.String()), nil)
	}
	return m
}

func addShareOfDriver(m *fullMachine, pod int, filesystem string) string {
	return m.addVolume(pod, driver, filesystem)
}

func addShareOfKubelet(m *fullMachine, pod int, filesystem string) string {
	dir := fmt.Sprintf("pods/uid-%d/volumes/kubernetes.io~nfs/pv-%[1]d/", pod)
	m.lay(dir)
	return mountAt(filepath.Join(m.kubeletDir, dir), filesystem)
}

func (m *fullMachine) checkAll() {
	found, err := m.volumes()
	m.must(err)
	for handle, targets := range found {
		m.check(m.t.Context(), handle, targets, func() {})
	}
}

// cpuOfRound finds and checks all shares, and returns the CPU time that this took.
func (m *fullMachine) cpuOfRound() time.Duration {
	before := m.usedCPU()
	m.checkAll()
	used := m.usedCPU() - before

	m.wantPassed(sharesPerNode)
	return used
}

func (m *fullMachine) usedCPU() time.Duration {
	var usage syscall.Rusage
	m.must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkNFSCost compares a round over 100 "nfs:" volumes with one over 100 NFS shares of a CSI driver. The shares are
// ordinary directories, so no server is asked. The results are CPU times, which other programs hardly change.
func BenchmarkNFSCost(b *testing.B) {
	// Only the first round searches the containers for earlier mounts.
	for _, round := range []string{"the first round", "a later round"} {
		b.Run(round, func(b *testing.B) {
			nfs, csi := newMachineOfShares(b, sharesPerNode, addShareOfKubelet), newMachineOfShares(b, sharesPerNode, addShareOfDriver)
			nfs.cpuOfRound()
			csi.cpuOfRound()

			used := map[*fullMachine]time.Duration{}
			for b.Loop() {
				for _, m := range []*fullMachine{nfs, csi} {
					if round == "the first round" {
						m.restart()
					}
					runtime.GC() // so that neither pays for the other's garbage
					used[m] += m.cpuOfRound()
				}
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(used[nfs].Seconds()*1000/float64(b.N), "ms-nfs")
			b.ReportMetric(used[csi].Seconds()*1000/float64(b.N), "ms-csi")
			b.ReportMetric(float64(used[nfs])/float64(used[csi]), "nfs/csi")
		})
	}
}
