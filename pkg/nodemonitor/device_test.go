package nodemonitor

import (
	"os"
	"path/filepath"
	"testing"
)

// The kernel's names for what is offline, as they are in sysfs.
func TestOfflineDevices(t *testing.T) {
	for name, tc := range map[string]struct {
		files map[string]string
		links map[string]string
		want  bool
	}{
		"running SCSI disk":          {files: map[string]string{"sda/device/state": "running\n"}},
		"blocked for a while":        {files: map[string]string{"sda/device/state": "blocked\n"}},
		"offline SCSI disk":          {files: map[string]string{"sda/device/state": "offline\n"}, want: true},
		"path lost":                  {files: map[string]string{"sda/device/state": "transport-offline\n"}, want: true},
		"dead NVMe controller":       {files: map[string]string{"sda/device/state": "dead\n"}, want: true},
		"NVMe controller reconnects": {files: map[string]string{"sda/device/state": "connecting\n"}},
		"no state":                   {files: map[string]string{"sda/size": "1\n"}},
		"multipath with one path":    {files: map[string]string{"sda/dm/uuid": "mpath-3600\n", "sdb/device/state": "offline\n", "sdc/device/state": "running\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}},
		"multipath without a path":   {files: map[string]string{"sda/dm/uuid": "mpath-3600\n", "sdb/device/state": "offline\n", "sdc/device/state": "offline\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}, want: true},
		"mirror lacks a disk":        {files: map[string]string{"sda/dm/uuid": "LVM-x\n", "sdb/device/state": "offline\n", "sdc/device/state": "running\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}},
	} {
		t.Run(name, func(t *testing.T) {
			root, must := t.TempDir(), (&node{t: t}).must
			for file, content := range tc.files {
				must(os.MkdirAll(filepath.Join(root, filepath.Dir(file)), 0o755))
				must(os.WriteFile(filepath.Join(root, file), []byte(content), 0o600))
			}
			for link, device := range tc.links {
				must(os.MkdirAll(filepath.Join(root, filepath.Dir(link)), 0o755))
				must(os.Symlink(filepath.Join(root, device), filepath.Join(root, link)))
			}
			if got := offline(filepath.Join(root, "sda")); got != tc.want {
				t.Errorf("offline: %v, want %v", got, tc.want)
			}
		})
	}
}
