package app

import (
	"bufio"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// dropStartupCode gives the memory back that holds the program's code and constants, of which most is only
// needed to start. What is used again is read from the file again. On thousands of nodes, 25 MiB
// each matter.
func dropStartupCode() error {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return fmt.Errorf("finding the program: %w", err)
	}
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return fmt.Errorf("finding the program's code: %w", err)
	}
	defer func() { _ = maps.Close() }()
	var start, end uintptr
	readOnly := false
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		line := lines.Text()
		if strings.HasSuffix(line, program) {
			var mode string
			_, err := fmt.Sscanf(line, "%x-%x %s", &start, &end, &mode)
			readOnly = err == nil && strings.HasPrefix(mode, "r-")
		}
		changed, ok := strings.CutPrefix(line, "Anonymous:")
		if !ok || !readOnly {
			continue
		}
		readOnly = false
		if strings.TrimSpace(changed) != "0 kB" {
			continue // the loader has written relocations there, which the file does not have
		}
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, start, end-start, unix.MADV_DONTNEED); errno != 0 {
			return fmt.Errorf("giving back the program's code: %w", errno)
		}
	}
	return nil
}
