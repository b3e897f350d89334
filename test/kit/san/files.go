package san

import (
	"errors"
	"os"
	"syscall"
)

// Op is a system call on a file.
type Op string

// The calls, with the fields of FileCall that they use.
const (
	Stat   Op = "stat"   // Path
	Statfs Op = "statfs" // Path
	List   Op = "list"   // Path
	Open   Op = "open"   // Path, Flags, Mode
	Read   Op = "read"   // FD, Offset, Size
	Write  Op = "write"  // FD, Offset, Data
	Sync   Op = "sync"   // FD
	Close  Op = "close"  // FD
)

// FileCall has the arguments of an Op.
type FileCall struct {
	Op              Op
	Path            string
	FD, Flags, Size int
	Mode            uint32
	Offset          int64
	Data            []byte
}

// FileResult has the results of an Op.
type FileResult struct {
	Errno syscall.Errno
	// N is the new descriptor, or the number of bytes.
	N      int
	Data   []byte
	Names  []string
	Stat   syscall.Stat_t
	Statfs syscall.Statfs_t
}

type files struct{}

// Call serves SAN.File.
func (files) Call(c FileCall, r *FileResult) (err error) {
	switch c.Op {
	case Stat:
		err = syscall.Lstat(c.Path, &r.Stat)
	case Statfs:
		err = syscall.Statfs(c.Path, &r.Statfs)
	case List:
		var entries []os.DirEntry
		entries, err = os.ReadDir(c.Path)
		for _, entry := range entries {
			r.Names = append(r.Names, entry.Name())
		}
	case Open:
		r.N, err = syscall.Open(c.Path, c.Flags|syscall.O_CLOEXEC, c.Mode)
	case Read:
		buffer := make([]byte, c.Size)
		r.N, err = syscall.Pread(c.FD, buffer, c.Offset)
		r.Data = buffer[:max(r.N, 0)]
	case Write:
		r.N, err = syscall.Pwrite(c.FD, c.Data, c.Offset)
	case Sync:
		err = syscall.Fsync(c.FD)
	case Close:
		err = syscall.Close(c.FD)
	default:
		err = syscall.ENOSYS
	}
	if errors.As(err, &r.Errno) {
		return nil
	}
	return err
}
