package node

import (
	"slices"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestParentCgroups(t *testing.T) {
	v1 := func(point, root, options string) *mountinfo.Info {
		return &mountinfo.Info{FSType: "cgroup", Mountpoint: point, Root: root, VFSOptions: "rw," + options}
	}
	for name, c := range map[string]struct {
		own    string
		mounts []*mountinfo.Info
		want   cgroups
	}{
		"v1 beside an unused v2": {
			"3:name=systemd:/user\n2:cpu,cpuacct:/\n1:rdma:/\n0::/user\n",
			[]*mountinfo.Info{
				{FSType: "cgroup2", Mountpoint: "/sys/fs/cgroup/unified"},
				v1("/sys/fs/cgroup/cpu,cpuacct", "/", "cpu,cpuacct"), v1("/sys/fs/cgroup/systemd", "/", "xattr,name=systemd"),
			},
			cgroups{{"name=systemd", "/sys/fs/cgroup/systemd/user"}, {"cpu,cpuacct", "/sys/fs/cgroup/cpu,cpuacct"}},
		},
		"v1 in a container that has only its own part mounted": {
			"1:memory:/box/test\n", []*mountinfo.Info{v1("/sys/fs/cgroup/memory", "/box", "memory")}, cgroups{{"memory", "/sys/fs/cgroup/memory/test"}},
		},
		"v2": {"0::/user.slice\n", []*mountinfo.Info{{FSType: "cgroup2", Mountpoint: "/sys/fs/cgroup"}}, cgroups{{"", "/sys/fs/cgroup"}}},
	} {
		if got := parentCgroups(c.own, c.mounts); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
