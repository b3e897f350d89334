package inject

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// socketPath is the driver's socket as a container with these flags sees it.
func (f flags) socketPath() string {
	return path.Join("/", strings.TrimPrefix(f.valueOr("csi-address", "/run/csi/socket"), "unix:"))
}

// socketOf names a sidecar's socket as VOLUME/FILE, which is the same for all containers that use it.
// It is empty if the manifest does not show that.
func socketOf(c v1.Container) (socket string) {
	own, err := flagsOf(c)
	if err != nil {
		return ""
	}
	longest := 0
	for _, mount := range c.VolumeMounts {
		dir := path.Clean(mount.MountPath) + "/"
		if file, below := strings.CutPrefix(own.socketPath()+"/", dir); below && len(dir) > longest {
			socket, longest = path.Join(mount.Name, mount.SubPath, mount.SubPathExpr, file), len(dir)
		}
	}
	return socket
}

// mayUse reports whether a sidecar has the socket, or one that is not known.
func (s *sidecar) mayUse(socket string) bool {
	own := socketOf(s.Container)
	return own == socket || own == ""
}

// chooseSocket keeps the sidecars of other drivers, if the pod runs several. Only the driver's name in a socket's path
// shows which is whose. Otherwise the user must choose, because a wrong guess would take over another driver.
func (p *plan) chooseSocket() error {
	users := map[string][]*sidecar{}
	for _, s := range p.replaced {
		if socket := socketOf(s.Container); socket != "" {
			users[socket] = append(users[socket], s)
		}
	}
	sockets := prefer(slices.Sorted(maps.Keys(users)), func(socket string) bool {
		own, _ := flagsOf(users[socket][0].Container) // socketOf has parsed them
		return slices.Contains(strings.Split(own.socketPath(), "/"), p.driver)
	})
	if len(sockets) > 1 {
		var groups []string
		for _, socket := range sockets {
			groups = append(groups, fmt.Sprintf("--keep=%s (socket %s)", strings.ReplaceAll(names(users[socket]), " ", ""), socket))
		}
		return fmt.Errorf("its sidecars serve several drivers; keep each group that does not serve %s: %s", p.driver, strings.Join(groups, "; "))
	}
	for _, socket := range sockets {
		p.keep(func(s *sidecar) bool { return !s.mayUse(socket) }, "it serves another driver")
	}
	return nil
}
