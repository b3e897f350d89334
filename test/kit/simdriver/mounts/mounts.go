// Package mounts reads and changes the mount table for the Node service. It avoids accessing the files,
// which may fail or hang.
package mounts

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
)

const table = "/proc/self/mountinfo"

// escaper writes a path as the mount table does.
var escaper = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)

// Info is one mount.
type Info struct {
	Path   string
	FSType string
	// Source identifies the volume and publication, for this driver's filesystems.
	Source string
	// Root is the directory within the filesystem that is mounted here.
	Root string
}

// Identity is the same for a mount and for its bind mounts, and for no other.
func (i Info) Identity() string { return i.FSType + " " + i.Source + " " + i.Root }

// At is the mount on top of path, if there is one.
func At(path string) (top Info, found bool, err error) {
	content, err := os.ReadFile(table)
	if err != nil {
		return Info{}, false, fmt.Errorf("reading the mount table: %w", err)
	}
	field := []byte(" " + escaper.Replace(path) + " ")
	for line := range bytes.Lines(content) {
		if !bytes.Contains(line, field) {
			continue
		}
		if info, ok := parse(string(line)); ok && info.Path == path {
			top, found = info, true
		}
	}
	return top, found, nil
}

// List reads the mount table of this process, bottom first.
func List() ([]Info, error) {
	content, err := os.ReadFile(table)
	if err != nil {
		return nil, fmt.Errorf("reading the mount table: %w", err)
	}
	var all []Info
	for line := range strings.Lines(string(content)) {
		if info, ok := parse(line); ok {
			all = append(all, info)
		}
	}
	return all, nil
}

// parse reads a line such as
//
//	36 35 98:0 /root /path rw,noatime master:1 - ext3 /dev/root rw
func parse(line string) (Info, bool) {
	left, right, ok := strings.Cut(line, " - ")
	before, after := strings.Fields(left), strings.Fields(right)
	if !ok || len(before) < 6 || len(after) < 2 {
		return Info{}, false
	}
	return Info{
		Path: unescape(before[4]), Root: unescape(before[3]),
		FSType: after[0], Source: unescape(after[1]),
	}, true
}

// unescape undoes the octal escapes of blanks and backslashes.
func unescape(field string) string {
	var out strings.Builder
	for i := 0; i < len(field); i++ {
		if field[i] == '\\' && i+3 < len(field) {
			if code, err := strconv.ParseUint(field[i+1:i+4], 8, 8); err == nil {
				out.WriteByte(byte(code))
				i += 3
				continue
			}
		}
		out.WriteByte(field[i])
	}
	return out.String()
}
