// Package nas stands in for an NFS server and for the kernel's NFS client, so that a real kubelet can mount an `nfs:`
// volume on a kernel without NFS.
//
// The kubelet runs mount(8), which runs the node's /sbin/mount.nfs, which calls Mount. The test's process then serves
// that mount through FUSE. It so sees each write, and can fail or block each operation.
package nas

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/gate"
)

// Host is the server's name in a volume. It is never resolved.
const Host = "nas.invalid"

// A node has these files.
const (
	nodeSocket  = "/run/nas/socket"
	nodeProgram = "/run/nas/simdriver"
	nodeHelper  = "/sbin/mount.nfs"
)

// podOfTarget finds the pod's UID in the path at which a kubelet mounts a volume.
var podOfTarget = regexp.MustCompile(`/pods/([^/]+)/volumes/`)

// Server is a NAS.
type Server struct {
	dir      string
	listener *net.UnixListener

	mu sync.Mutex
	// exports are by SERVER:PATH.
	exports map[string]*Export
}

// Start starts a Server that keeps its files in dir.
func Start(dir string) (*Server, error) {
	s := &Server{dir: dir, exports: map[string]*Export{}}
	script := "#!/bin/sh\nexec " + nodeProgram + ` mount-nfs "$@"` + "\n"
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(s.path("mount.nfs"), []byte(script), 0o755)); err != nil {
		return nil, fmt.Errorf("writing the mount helper: %w", err)
	}

	var err error
	if s.listener, err = net.ListenUnix("unix", &net.UnixAddr{Name: s.path("socket")}); err != nil {
		return nil, fmt.Errorf("opening the socket of the NAS: %w", err)
	}
	go s.accept()
	return s, nil
}

// Close refuses further mounts. Those that exist are served until their node unmounts them or loses power.
func (s *Server) Close() error { return s.listener.Close() }

// Shares returns what a node needs to mount the exports, for rig.Config.Shares. simdriver is the path of that program.
func (s *Server) Shares(simdriver string) []string {
	return []string{s.path("socket") + ":" + nodeSocket, s.path("mount.nfs") + ":" + nodeHelper, simdriver + ":" + nodeProgram}
}

// Export creates an empty export.
func (s *Server) Export(name string) (*Export, error) {
	e := &Export{Path: "/exports/" + name}
	if err := os.MkdirAll(s.path(e.Path), 0o755); err != nil {
		return nil, fmt.Errorf("creating an export: %w", err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.exports[Host+":"+e.Path] = e
	return e, nil
}

func (s *Server) path(name string) string { return filepath.Join(s.dir, name) }

func (s *Server) accept() {
	for {
		conn, err := s.listener.AcceptUnix()
		if err != nil {
			return
		}

		answer := accepted
		if err := s.serve(conn); err != nil {
			answer = err.Error()
		}
		// The mount fails if the answer is lost.
		_, _ = conn.Write([]byte(answer))
		_ = conn.Close()
	}
}

// serve starts to serve the mount that a node has made.
func (s *Server) serve(conn *net.UnixConn) error {
	device, request, err := takeOver(conn)
	if err != nil {
		return err
	}
	source, target, _ := strings.Cut(request, "\n")

	s.mu.Lock()
	export := s.exports[source]
	s.mu.Unlock()
	pod := podOfTarget.FindStringSubmatch(target)
	if export == nil || pod == nil {
		return errors.Join(errors.New("no such export, or the target is no pod's volume"), unix.Close(device))
	}

	// The NAS has no fence, so its gate is always open.
	const generation = 1
	open, err := gate.Open(s.path("gate"))
	if err != nil {
		return errors.Join(err, unix.Close(device))
	}
	open.Admit(generation)

	_, err = fusefs.New(fusefs.Config{
		Dir: s.path(export.Path), MountPoint: fmt.Sprintf("/dev/fd/%d", device), Source: source,
		Gate: open, Generation: generation, Intercept: export.addMount(types.UID(pod[1])).intercept,
	})
	return err
}
