package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// spelling has the sources of mounts that are made one after the other, and what the mount table then shows for them.
// NAME and ADDRESS are one server, the paths are within one export, and "link" is a symbolic link to "volume".
type spelling struct{ mounted, nfs3, nfs4 string }

var spellings = []spelling{
	{"NAME:/volume ADDRESS:/volume", "NAME:/volume NAME:/volume", "NAME:/volume NAME:/volume"},
	{"ADDRESS:/volume NAME:/volume", "ADDRESS:/volume ADDRESS:/volume", "ADDRESS:/volume ADDRESS:/volume"},
	{"NAME:/volume ADDRESS:/other", "NAME:/volume ADDRESS:/other", "NAME:/volume NAME:/other"},
	{"ADDRESS:/volume/", "ADDRESS:/volume/", "ADDRESS:/volume"},
	{"ADDRESS:/volume/ ADDRESS:/volume", "ADDRESS:/volume/ ADDRESS:/volume/", "ADDRESS:/volume ADDRESS:/volume"},
	{"ADDRESS:/link", "ADDRESS:/link", "ADDRESS:/volume"},
	{"ADDRESS:/link ADDRESS:/volume", "ADDRESS:/link ADDRESS:/link", "ADDRESS:/volume ADDRESS:/volume"},
}

// compareSources checks the mount table's source for each spelling. It shows that the source does not identify a
// PersistentVolume.
func compareSources(version string) step {
	return func(t *trial) {
		t.addHostName()

		differing := 0
		for i, s := range spellings {
			want := s.nfs4
			if version == "3" {
				want = s.nfs3
			}
			shown := t.shownSources(strconv.Itoa(i), s.mounted)
			t.require(shown == want, fmt.Sprintf("the mount table shows %q as %q, want %q", s.mounted, shown, want))
			if shown != s.mounted {
				differing++
			}
		}
		t.notef("%d of %d spellings show differently", differing, len(spellings))
	}
}

func (t *trial) hostName() string { return "nas-" + t.Name }

// addHostName gives the volume's address a name.
func (t *trial) addHostName() {
	hosts, err := os.OpenFile("/etc/hosts", os.O_WRONLY|os.O_APPEND, 0)
	if t.Check(err); err != nil {
		return
	}
	_, err = fmt.Fprintln(hosts, t.paths[0], t.hostName())
	t.Check(errors.Join(err, hosts.Close()))
}

// shownSources mounts the sources from a new export, and returns them as the mount table has them.
func (t *trial) shownSources(suffix, sources string) string {
	v := t.sameServer(suffix)
	v.Mkdir(v.exportDir() + "/other")
	v.Symlink("volume", v.exportDir()+"/link")

	_, top, _ := strings.Cut(strings.TrimSuffix(v.source, "/volume"), ":")
	byName, byAddress := t.hostName()+":"+top, t.paths[0]+":"+top
	spell := strings.NewReplacer("NAME:", byName, "ADDRESS:", byAddress)

	var dirs, shown []string
	for i, source := range strings.Fields(sources) {
		dir := filepath.Join("/mnt", v.Name, strconv.Itoa(i))
		v.mountNFS(spell.Replace(source), dir)
		dirs = append(dirs, dir)
	}
	for _, dir := range dirs {
		if m := v.mountAt(dir); m != nil {
			shown = append(shown, m.Source)
		}
	}
	v.Exec("umount %s", strings.Join(dirs, " "))
	t.Check(v.Err)

	return strings.NewReplacer(byName, "NAME:", byAddress, "ADDRESS:").Replace(strings.Join(shown, " "))
}
