// Command mkimage writes an image archive for the real nodes, which can pull nothing. The image has busybox,
// dash as sh, and the named files of a root filesystem, with the libraries that they need. It needs root.
//
//	mkimage --root=bin/debian --out=db.tar --name=localhost/db:dev '/usr/lib/postgresql/*/bin/postgres' bin/tool=/usr/bin/tool
//
// An argument is a pattern for files or directories in the root, or HERE=THERE for a static program.
package main

import (
	"archive/tar"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"
)

func main() {
	var img image
	root := pflag.String("root", "", "root filesystem to take files from (required)")
	out := pflag.String("out", "", "archive to write (required)")
	pflag.StringArrayVar(&img.names, "name", nil, "name:tag of the image; may be repeated (required)")
	pflag.StringSliceVar(&img.config.Entrypoint, "entrypoint", nil, "program and arguments, separated by commas")
	pflag.StringSliceVar(&img.config.Cmd, "cmd", nil, "default arguments, separated by commas")
	pflag.StringVar(&img.config.StopSignal, "stop-signal", "", "signal that stops a container, if not SIGTERM")
	pflag.StringVar(&img.path, "path", "", "directory to put in front of PATH")
	links := pflag.StringToString("link", nil, "symbolic link, as NAME=TARGET; may be repeated")
	pflag.Parse()
	if err := build(img, *root, *out, *links, pflag.Args()); err != nil {
		fmt.Fprintf(os.Stderr, "mkimage: %v\n", err)
		os.Exit(1)
	}
}

func build(img image, root, out string, links map[string]string, args []string) error {
	if root == "" || out == "" || len(img.names) == 0 {
		return errors.New("--root, --out and --name are required")
	}
	archive, err := os.Create(out)
	if err != nil {
		return err
	}
	defer func() { _ = archive.Close() }()
	l := newLayer()
	for _, name := range slices.Sorted(maps.Keys(links)) {
		l.addEntry(tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: links[name]})
	}
	var patterns []string
	for _, arg := range args {
		if here, there, found := strings.Cut(arg, "="); !found {
			patterns = append(patterns, arg)
		} else if err := l.copyFile(here, there); err != nil {
			return err
		}
	}
	// The links in a root filesystem are absolute.
	if err := errors.Join(syscall.Chroot(root), os.Chdir("/")); err != nil {
		return fmt.Errorf("entering %s: %w", root, err)
	}
	for _, pattern := range patterns {
		if err := l.addMatches(pattern); err != nil {
			return err
		}
	}
	if err := l.addBase(); err != nil {
		return err
	}
	return errors.Join(img.write(archive, l.bytes()), archive.Sync())
}
