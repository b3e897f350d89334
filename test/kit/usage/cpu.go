// Package usage measures the CPU and memory use of processes.
package usage

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// CPU is CPU seconds by program name: the control plane's components, the driver, the sidecar and the
// benchmark.
type CPU map[string]float64

// ticks of the clock that /proc counts in, per second.
const ticks = 100

// ReadCPU measures this process and all that run from its program directory or, as Kubernetes does, from
// one below. It skips unreadable ones.
func ReadCPU() CPU {
	used := CPU{}
	self, err := os.Executable()
	if err != nil {
		return used
	}
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range stats {
		dir := filepath.Dir(path)
		if exe, err := os.Readlink(filepath.Join(dir, "exe")); err != nil || !strings.HasPrefix(exe, filepath.Dir(self)+"/") {
			continue
		}
		line, err := os.ReadFile(filepath.Join(dir, "cmdline"))
		if err != nil {
			continue
		}
		stat, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		used[programName(line)] += ParseCPU(string(stat))
	}
	return used
}

// ReadSeconds returns how many seconds of CPU one process has used.
func ReadSeconds(pid int) (float64, error) {
	stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	return ParseCPU(string(stat)), err
}

// programName is the component for localcluster, else the program.
func programName(cmdline []byte) string {
	words := bytes.Split(cmdline, []byte{0})
	name := filepath.Base(string(words[0]))
	if name == "localcluster" && len(words) > 1 {
		return string(words[1])
	}
	return name
}

// ParseCPU adds up the seconds in user and system mode of a line of
// /proc/PID/stat. The name, in parentheses, may hold anything.
func ParseCPU(stat string) (seconds float64) {
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	const user, system = 11, 12 // after the name
	if len(fields) <= system {
		return 0
	}
	for _, field := range []string{fields[user], fields[system]} {
		n, _ := strconv.ParseFloat(field, 64)
		seconds += n / ticks
	}
	return seconds
}

// Since is what has been used since before.
func (c CPU) Since(before CPU) CPU {
	used := CPU{}
	for name, seconds := range c {
		if d := seconds - before[name]; d >= 0.01 {
			used[name] = d
		}
	}
	return used
}

// Total is what all programs have used.
func (c CPU) Total() (seconds float64) {
	for _, s := range c {
		seconds += s
	}
	return seconds
}
