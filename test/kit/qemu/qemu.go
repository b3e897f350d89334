// Package qemu boots one of Debian's kernels in an emulated machine that has no disk. It needs no KVM, and root
// only for a network device.
package qemu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
)

// Guest describes a machine.
type Guest struct {
	// Root is the directory that hack/kernels.sh has filled, and Release is one of its kernels.
	Root, Release string
	// Programs maps paths in the guest, among them InitPath, to static programs of the host.
	Programs map[string]string
	// Texts maps paths in the guest to their content.
	Texts map[string]string
	// Files are patterns of what the guest needs from Root, apart from linked libraries.
	Files []string
	// Modules are loaded in this order. The guest has no modprobe.
	Modules []string
	// Console is the file that receives the first serial port.
	Console string
	// Tap is the host's end of the guest's eth0. If it is nil, the guest has no network device.
	Tap *Tap
	// Args are added to those of QEMU.
	Args []string
}

// Tap is a tap device of the host. A guest that has one needs the modules virtio_pci and virtio_net.
type Tap struct {
	// Namespace is the file of the network namespace that has the device.
	Namespace string
	Name      string
}

// FindRelease finds the full name of a kernel version such as 6.1.
func FindRelease(root, version string) (string, error) {
	entries, err := os.ReadDir(filepath.Join(root, modulesDir))
	if err != nil {
		return "", fmt.Errorf("finding the kernels, which hack/kernels.sh unpacks: %w", err)
	}
	var releases []string
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), version+".") {
			return entry.Name(), nil
		}
		releases = append(releases, entry.Name())
	}
	return "", fmt.Errorf("there is no kernel %q: set KERNEL to the first two numbers of %s", version, strings.Join(releases, " or "))
}

// Start boots the guest. QEMU ends when the guest's init does.
func Start(g Guest) (*process.Process, error) {
	// A file without a name cannot be left behind.
	fd, err := unix.MemfdCreate("initramfs", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("creating the initramfs: %w", err)
	}
	initramfs := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd))
	if err := writeInitramfs(initramfs, g); err != nil {
		return nil, errors.Join(fmt.Errorf("packing the initramfs: %w", err), initramfs.Close())
	}
	machine, err := process.Start(g.command(initramfs.Name()))
	if err != nil {
		return nil, errors.Join(err, initramfs.Close())
	}
	go func() {
		<-machine.Done()
		_ = initramfs.Close()
	}()
	return machine, nil
}

// command runs the QEMU in Root with the libraries there, so that the host needs no package.
func (g Guest) command(initramfs string) process.Config {
	libraries := filepath.Join(g.Root, librariesDir)
	args := slices.Concat([]string{
		"--library-path", libraries, filepath.Join(g.Root, "usr/bin/qemu-system-x86_64"),
		"-L", filepath.Join(g.Root, "usr/share/qemu"), "-L", filepath.Join(g.Root, "usr/share/seabios"),
		"-kernel", filepath.Join(g.Root, "boot/vmlinuz-"+g.Release), "-initrd", initramfs, "-serial", "file:" + g.Console,
		"-append", "console=ttyS0 loglevel=5 panic=-1 mitigations=off audit=0 init_on_alloc=0 cryptomgr.notests no_timer_check tsc=reliable",
	}, strings.Fields("-accel tcg -cpu max,-avx,-avx2,-la57 -smp 1 -nodefaults -no-user-config -nic none -display none -no-reboot"), g.Args)
	program := filepath.Join(libraries, loaderName)
	if g.Tap != nil {
		device := []string{"-netdev", "tap,id=tap,script=no,downscript=no,ifname=" + g.Tap.Name, "-device", "virtio-net-pci,netdev=tap,romfile="}
		program, args = "nsenter", slices.Concat([]string{"--net=" + g.Tap.Namespace, program}, args, device)
	}
	return process.Config{Path: program, Args: args, Env: []string{"QEMU_MODULE_DIR=" + filepath.Join(libraries, "qemu")}}
}
