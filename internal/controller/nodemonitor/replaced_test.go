package nodemonitor

import (
	"strings"
	"testing"
)

func TestEarlierMountIsFoundOnlyInTheContainersOfItsPod(t *testing.T) {
	m := newMachine(t)
	m.mountDevice("sda")
	m.want("at first", "")

	// The new mount has another source, so only the monitor's memory links the two.
	m.mount("8:16", "ext4", "/dev/sdb")
	for process, pod := range map[string]string{"proc/7": "uid-1", "proc/8": "uid-2"} {
		m.lay(process + "/mountinfo = 40 35 8:0 / /data rw - ext4 /dev/sda rw\n" +
			"41 35 253:0 /pods/" + pod + "/containers/main/0 /dev/termination-log rw - xfs /dev/root rw")
	}

	found, err := m.volumes()
	m.must(err)
	if replaced := found[handle][0].replaced; len(replaced) != 1 || !strings.HasSuffix(replaced[0].path, "proc/7/root/data") {
		t.Errorf("the earlier mounts are %+v, want the one of process 7", replaced)
	}
}
