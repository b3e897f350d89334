package qemu

import (
	"bufio"
	"bytes"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Paths in the unpacked packages and in the guest.
const (
	librariesDir = "usr/lib/x86_64-linux-gnu"
	modulesDir   = "usr/lib/modules"
	loaderName   = "ld-linux-x86-64.so.2"
)

// Paths in the guest alone.
const (
	InitPath     = "/init"
	GuestModules = "/modules"
)

// archive writes an initramfs, in cpio's "newc" format. The guest has all its files in memory, because its
// clock would skip ahead while it waits for a disk.
type archive struct {
	out   *bufio.Writer
	from  fs.FS
	added map[string]bool
}

func writeInitramfs(to io.Writer, g Guest) error {
	root, err := os.OpenRoot(g.Root) // an absolute link must not lead to the host's files
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	a := &archive{out: bufio.NewWriter(to), from: root.FS(), added: map[string]bool{".": true}}
	for name, source := range g.Programs {
		content, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		a.add(name, unix.S_IFREG|0o755, content)
	}
	for name, text := range g.Texts {
		a.add(name, unix.S_IFREG|0o644, []byte(text))
	}
	a.add("lib", unix.S_IFLNK|0o777, []byte("usr/lib"))
	a.add("lib64", unix.S_IFLNK|0o777, []byte(librariesDir))
	for _, pattern := range g.Files {
		names, _ := fs.Glob(a.from, pattern) // the patterns are valid
		if len(names) == 0 {
			return fmt.Errorf("%s has no %s: remove it, and run make again", g.Root, pattern)
		}
		for _, name := range names {
			if err := a.addWithLibraries(name); err != nil {
				return err
			}
		}
	}
	if err := a.addModules(path.Join(modulesDir, g.Release), g.Modules); err != nil {
		return err
	}
	a.add("TRAILER!!!", 0, nil)
	return a.out.Flush()
}

// add writes an entry and its directories. Flush returns the error of a write.
func (a *archive) add(name string, mode int, content []byte) {
	name = strings.TrimPrefix(name, "/")
	if a.added[name] {
		return
	}
	a.add(path.Dir(name), unix.S_IFDIR|0o755, nil)
	a.added[name] = true
	header := "070701"
	// The inode, mode, owner, group, links, time, size, four device numbers, the name's size and a checksum.
	for _, field := range []int{len(a.added), mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0} {
		header += fmt.Sprintf("%08x", field)
	}
	for _, part := range [][]byte{[]byte(header + name + "\x00"), content} {
		_, _ = a.out.Write(part)
		_, _ = a.out.Write(make([]byte, -len(part)&3))
	}
}

func (a *archive) addWithLibraries(name string) error {
	if a.added[name] {
		return nil
	}
	content, err := fs.ReadFile(a.from, name)
	if err != nil {
		return err
	}
	a.add(name, unix.S_IFREG|0o755, content)
	if !bytes.HasPrefix(content, []byte(elf.ELFMAG)) {
		return nil
	}
	program, err := elf.NewFile(bytes.NewReader(content))
	if err != nil {
		return fmt.Errorf("reading %s: %w", name, err)
	}
	libraries, err := program.ImportedLibraries()
	if err != nil {
		return fmt.Errorf("reading %s: %w", name, err)
	}
	for _, library := range libraries {
		err := a.addWithLibraries(path.Join(librariesDir, library))
		if errors.Is(err, fs.ErrNotExist) {
			err = a.addWithLibraries(path.Join("usr/lib", library))
		}
		if err != nil {
			return fmt.Errorf("adding a library of %s: %w", name, err)
		}
	}
	return nil
}

// addModules adds the modules and those that they need, under names that sort in the order of loading.
func (a *archive) addModules(dir string, modules []string) error {
	dependencies, err := fs.ReadFile(a.from, path.Join(dir, "modules.dep"))
	if err != nil {
		return err
	}
	for i, file := range loadOrder(string(dependencies), modules) {
		content, err := fs.ReadFile(a.from, path.Join(dir, file))
		if err != nil {
			return err
		}
		a.add(fmt.Sprintf("%s/%03d-%s", GuestModules, i, path.Base(file)), unix.S_IFREG|0o644, content)
	}
	return nil
}

// loadOrder lists the files of the modules, each after those that it needs. A module that modules.dep
// lacks is built into the kernel.
func loadOrder(modulesDep string, modules []string) (files []string) {
	needs := map[string][]string{}
	for line := range strings.Lines(modulesDep) {
		file, others, _ := strings.Cut(line, ":")
		name, _, _ := strings.Cut(path.Base(file), ".ko")
		needs[name] = append([]string{file}, strings.Fields(others)...)
	}
	for _, module := range modules {
		for _, file := range slices.Backward(needs[module]) {
			if !slices.Contains(files, file) {
				files = append(files, file)
			}
		}
	}
	return files
}
