package nodemonitor

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkWrite writes and syncs a few bytes. Neither a full volume nor a name that is taken is a failure.
func (h *host) checkWrite(t target) *volume.Condition {
	if !h.writeProbe || !t.writable() || t.inContainer {
		return nil
	}
	err := writeSynced(t.path, h.probeFile())
	switch {
	case err == nil, inconclusive(err), isAny(err, unix.ENOSPC, unix.EDQUOT, unix.EEXIST):
		return nil
	case errors.Is(err, unix.EROFS):
		return becameReadOnly()
	}
	return failing(ReasonWriteFails, "writing to the volume fails: "+kernelError(err))
}

// probeFile names the write probe's file on a filesystem without unnamed files. Nodes may share a volume,
// so each has its own.
func (h *host) probeFile() string {
	sum := sha256.Sum256([]byte(h.node))
	return fmt.Sprintf(".ha-sidecar-probe-%x", sum[:4])
}

// writeSynced writes to the mount at path, but not to the underlying directory if it was unmounted.
// Users control the volume's content, so it writes only to a file that it has just created.
func writeSynced(path, name string) error {
	dir, err := openDirectory(path)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	top := int(dir.Fd())
	var mounted, below unix.Stat_t
	if err := errors.Join(unix.Fstat(top, &mounted), unix.Stat(filepath.Dir(path), &below)); err != nil || mounted.Dev == below.Dev {
		return err
	}
	fd, err := unix.Openat(top, ".", unix.O_WRONLY|unix.O_CLOEXEC|openUnnamed, 0o600)
	if err == nil {
		return writeAndClose(fd)
	}
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	// Some databases start only in an empty directory, so remove what an interrupted probe has left.
	var left unix.Stat_t
	if unix.Fstatat(top, name, &left, unix.AT_SYMLINK_NOFOLLOW) == nil && left.Mode&unix.S_IFMT == unix.S_IFREG && left.Size <= int64(len(probeText)) {
		_ = unix.Unlinkat(top, name, 0) // if this fails, so does the next call
	}
	if fd, err = unix.Openat(top, name, unix.O_WRONLY|unix.O_CLOEXEC|unix.O_CREAT|unix.O_EXCL, 0o600); err != nil {
		return err
	}
	err = writeAndClose(fd)
	if removeErr := unix.Unlinkat(top, name, 0); err == nil {
		err = removeErr
	}
	return err
}

const probeText = "written by ha-sidecar node-monitor\n"

func writeAndClose(fd int) error {
	file := os.NewFile(uintptr(fd), "write probe")
	_, err := file.WriteString(probeText)
	return errors.Join(err, file.Sync(), file.Close())
}
