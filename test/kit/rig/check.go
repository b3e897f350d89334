package rig

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Line is one line that a writer appended.
type Line struct {
	Number int64
	// Nanos is when it was written, in Unix nanoseconds.
	Nanos int64
	// Writer is pod UID@node.
	Writer string
}

// ParseLines parses a writer's file. It ignores an unterminated last line, which was never synced.
func ParseLines(content []byte) ([]Line, error) {
	content = content[:bytes.LastIndexByte(content, '\n')+1]
	var lines []Line
	scanner := bufio.NewScanner(bytes.NewReader(content))
	for scanner.Scan() {
		fields := strings.Fields(scanner.Text())
		if len(fields) != 3 {
			return nil, fmt.Errorf("line %d is torn: %q", len(lines)+1, scanner.Text())
		}
		number, err := strconv.ParseInt(fields[0], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("line %d is torn: %w", len(lines)+1, err)
		}
		nanos, err := strconv.ParseInt(fields[1], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("line %d is torn: %w", len(lines)+1, err)
		}
		lines = append(lines, Line{Number: number, Nanos: nanos, Writer: fields[2]})
	}
	return lines, scanner.Err()
}

// CheckLines detects lost or duplicated lines and interleaved writers. synced maps each writer to the
// highest line number that it synced successfully.
func CheckLines(lines []Line, synced map[string]int64) error {
	done := map[string]bool{}
	for i, line := range lines {
		if want := int64(i + 1); line.Number != want {
			return fmt.Errorf("line %d has number %d: lines were lost or doubled", want, line.Number)
		}
		if i > 0 && lines[i-1].Writer != line.Writer {
			if done[line.Writer] {
				return fmt.Errorf("line %d: %s writes again after %s: two writers", line.Number, line.Writer, lines[i-1].Writer)
			}
			done[lines[i-1].Writer] = true
		}
	}
	for writer, number := range synced {
		if number == 0 {
			continue
		}
		if number > int64(len(lines)) || lines[number-1].Writer != writer {
			return fmt.Errorf("line %d, synced by %s, is not in the file", number, writer)
		}
	}
	return nil
}

// ParseSynced returns the highest synced line number in a writer's log, and whether an error followed.
func ParseSynced(log []byte) (number int64, failed bool) {
	for _, line := range strings.Split(string(log), "\n") {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 3 && fields[0] == "synced":
			if n, err := strconv.ParseInt(fields[1], 10, 64); err == nil {
				number, failed = n, false
			}
		case len(fields) > 1 && fields[0] == "error":
			failed = true
		}
	}
	return number, failed
}

// VolumeFile reads a file directly from the driver's storage. volume names a claim or a PersistentVolume.
func (r *Rig) VolumeFile(volume, name string) ([]byte, error) {
	dir, err := r.VolumeDir(volume)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(dir, name))
}

// VolumeDir returns the directory in which the driver's storage keeps the files of a claim or a PersistentVolume.
func (r *Rig) VolumeDir(volume string) (string, error) {
	source, err := r.source(volume)
	if err != nil {
		return "", err
	}
	store, err := state.New(state.Config{Dir: r.stateDirOf(source.Driver)})
	if err != nil {
		return "", err
	}
	return store.DataDir(source.VolumeHandle), nil
}

// Lines reads the writer's file of a volume.
func (r *Rig) Lines(volume string) ([]Line, error) {
	content, err := r.VolumeFile(volume, "log")
	if err != nil {
		return nil, err
	}
	return ParseLines(content)
}

// AwaitFirstWrite waits until the pod writes to its volume and returns the time of its first write.
func (r *Rig) AwaitFirstWrite(ctx context.Context, volume string, pod *v1.Pod) (at time.Time, err error) {
	writer := string(pod.UID) + "@" + pod.Spec.NodeName
	var bad error
	err = r.Await(ctx, pod.Name+" writes on "+pod.Spec.NodeName, func() bool {
		lines, err := r.Lines(volume)
		if errors.Is(err, os.ErrNotExist) {
			return false // the first write creates the file
		}
		if bad = err; err != nil {
			return true
		}
		for i := len(lines) - 1; i >= 0 && lines[i].Writer == writer; i-- {
			at = time.Unix(0, lines[i].Nanos)
		}
		return !at.IsZero()
	})
	return at, errors.Join(err, bad)
}

// CheckVolume checks that the volume's file contains every line synced by the pods with the given UIDs.
func (r *Rig) CheckVolume(volume string, uids ...string) (lines []Line, err error) {
	// Read the logs before the file, because a writer may still be appending.
	synced := map[string]int64{}
	for _, node := range r.Nodes {
		for _, uid := range uids {
			logs, err := filepath.Glob(node.ContainerLogs(uid))
			if err != nil {
				return nil, err
			}
			for _, path := range logs {
				log, err := os.ReadFile(path)
				if err != nil && !errors.Is(err, os.ErrNotExist) { // the agent removes the logs of a deleted pod
					return nil, err
				}
				synced[uid+"@"+node.Name], _ = ParseSynced(log)
			}
		}
	}
	if lines, err = r.Lines(volume); err != nil {
		return nil, err
	}
	return lines, CheckLines(lines, synced)
}

// CheckExclusive fails if a single-node volume was ever published to two nodes at once. Ledger entries are
// in the order in which they took effect.
func CheckExclusive(ledger []state.Entry) error {
	published := map[string][]string{}
	for i, entry := range ledger {
		if !singleNode(entry.Mode) && entry.Op == state.OpPublish {
			continue
		}
		nodes := published[entry.Volume]
		switch entry.Op {
		case state.OpPublish:
			if !slices.Contains(nodes, entry.Node) {
				nodes = append(nodes, entry.Node)
			}
		case state.OpUnpublish:
			nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == entry.Node })
		}
		published[entry.Volume] = nodes
		if len(nodes) > 1 {
			return fmt.Errorf("entry %d of the ledger, %s: volume %s is published to %s at once",
				i+1, entry.Time.Format("15:04:05.000"), entry.Volume, strings.Join(nodes, " and "))
		}
	}
	return nil
}

// CheckMounts fails if pods on two nodes ever had a volume mounted for writing at once. It is the check for storage
// without a fence, where a node can write until it unmounts the volume or loses power.
func CheckMounts(ledger []state.Entry) error {
	var mounted []state.Entry
	for i, entry := range ledger {
		mounted = slices.DeleteFunc(mounted, func(m state.Entry) bool {
			return m.Node == entry.Node && (entry.Op == state.OpPowerOff || entry.Op == state.OpNodeUnpublish && entry.Path == m.Path)
		})
		if entry.Op != state.OpNodePublish || entry.ReadOnly {
			continue
		}
		for _, m := range mounted {
			if m.Volume == entry.Volume && m.Node != entry.Node {
				return fmt.Errorf("entry %d of the ledger, %s: volume %s is mounted on %s and %s at once",
					i+1, entry.Time.Format("15:04:05.000"), entry.Volume, m.Node, entry.Node)
			}
		}
		mounted = append(mounted, entry)
	}
	return nil
}

// CheckLedgers applies CheckExclusive and CheckMounts to each driver.
func (r *Rig) CheckLedgers(ctx context.Context) error {
	var errs []error
	for _, driver := range []*simctl.Client{r.Driver, r.Second} {
		if driver != nil {
			ledger, err := driver.Ledger(ctx)
			errs = append(errs, err, CheckExclusive(ledger), CheckMounts(ledger))
		}
	}
	return errors.Join(errs...)
}

func singleNode(mode string) bool { return strings.HasPrefix(mode, "SINGLE_NODE") }
