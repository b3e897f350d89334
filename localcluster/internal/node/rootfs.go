package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/uuid"
)

// rootFilesystem is the directory that becomes the node's root. It is a tmpfs, and only /var outlives a boot.
type rootFilesystem string

// enterRootFilesystem builds the node's root and changes to it. Nothing else of this machine stays
// mounted, so the node keeps no foreign filesystem busy.
func enterRootFilesystem(p bootParameters) error {
	root := rootFilesystem(p.path("root"))
	for _, step := range []func(bootParameters) error{
		root.create, root.addDevices, root.addKernel, root.hideFirmware, root.addSysctls, root.addFiles, root.addControlPlane, root.pivot,
	} {
		if err := step(p); err != nil {
			return fmt.Errorf("building the node's filesystem: %w", err)
		}
	}
	return nil
}

func (r rootFilesystem) create(p bootParameters) error {
	// From here on, no mount reaches the machine.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("making the mounts private: %w", err)
	}
	if err := errors.Join(r.mount("tmpfs", "/", 0, "mode=755"), os.MkdirAll(p.path("var/log"), 0o755)); err != nil {
		return err
	}
	errs := []error{
		r.bind(filepath.Join(p.Root, "usr"), "/usr", readOnly),
		r.bind(p.path("var"), "/var", writable),
		r.bind(p.Kubelet, kubelet, readOnly),
		r.mount("tmpfs", "/run", 0, "mode=755"),
		r.mount("tmpfs", "/tmp", 0, ""),
	}
	for _, dir := range []string{"bin", "lib", "lib64"} {
		errs = append(errs, os.Symlink("usr/"+dir, r.path(dir)))
	}
	errs = append(errs, r.linkSbin())
	for i, image := range p.Images {
		errs = append(errs, r.bind(image, imageArchive(i), readOnly))
	}
	for _, share := range p.Shares {
		errs = append(errs, r.bind(share.From, share.To, writable))
	}
	return errors.Join(errs...)
}

// linkSbin makes /sbin a directory of links, because /usr is read-only. A share can so add a helper of mount(8), which
// looks only in /sbin.
func (r rootFilesystem) linkSbin() error {
	programs, err := os.ReadDir(r.path("/usr/sbin"))
	errs := []error{err, os.Mkdir(r.path("/sbin"), 0o755)}
	for _, program := range programs {
		errs = append(errs, os.Symlink("/usr/sbin/"+program.Name(), r.path("/sbin/"+program.Name())))
	}
	return errors.Join(errs...)
}

func (r rootFilesystem) addKernel(p bootParameters) error {
	return errors.Join(
		r.mount("devpts", "/dev/pts", 0, "newinstance,ptmxmode=666"),
		r.mount("tmpfs", "/dev/shm", 0, ""),
		r.mount("proc", "/proc", 0, ""),
		r.mount("sysfs", "/sys", unix.MS_RDONLY, ""),
		p.Cgroups.mount(r),
	)
}

// hideFirmware gives each node its own system UUID: a kubelet without SMBIOS reports /etc/machine-id.
func (r rootFilesystem) hideFirmware(bootParameters) error {
	const dmi = "/sys/class/dmi"
	if _, err := os.Stat(r.path(dmi)); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return r.mount("tmpfs", dmi, unix.MS_RDONLY, "")
}

// addSysctls protects the machine's settings, and covers those that the node needs its own values for.
func (r rootFilesystem) addSysctls(bootParameters) error {
	errs := []error{
		r.bind(r.path("/proc/sys"), "/proc/sys", readOnly),
		// These belong to the node's network namespace.
		r.bind("/proc/sys/net", "/proc/sys/net", writable),
	}
	for name, value := range map[string]string{
		"kernel/random/boot_id": string(uuid.NewUUID()),
		// A kubelet insists on these.
		"vm/overcommit_memory":      "1",
		"vm/panic_on_oom":           "0",
		"kernel/panic":              "10",
		"kernel/panic_on_oops":      "1",
		"kernel/keys/root_maxkeys":  "1000000",
		"kernel/keys/root_maxbytes": "25000000",
	} {
		cover := filepath.Join("/run/sysctl", name)
		errs = append(errs, r.write(cover, value+"\n"), r.bind(r.path(cover), filepath.Join("/proc/sys", name), readOnly))
	}
	return errors.Join(errs...)
}

func (r rootFilesystem) addFiles(p bootParameters) error {
	var errs []error
	for path, content := range configFiles(p) {
		errs = append(errs, r.write(path, content))
	}
	return errors.Join(errs...)
}

func (r rootFilesystem) pivot(bootParameters) error {
	if err := errors.Join(unix.Chdir(string(r)), unix.PivotRoot(".", ".")); err != nil {
		return fmt.Errorf("changing the root: %w", err)
	}
	// CSI drivers pass their mounts to the kubelet, which takes shared mounts.
	return errors.Join(unix.Unmount(".", unix.MNT_DETACH), unix.Chdir("/"), unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""))
}

func (r rootFilesystem) path(path string) string { return filepath.Join(string(r), path) }

func (r rootFilesystem) write(path, content string) error {
	return errors.Join(os.MkdirAll(filepath.Dir(r.path(path)), 0o755), os.WriteFile(r.path(path), []byte(content), 0o644))
}

func (r rootFilesystem) mount(filesystem, path string, flags uintptr, options string) error {
	if err := errors.Join(os.MkdirAll(r.path(path), 0o755), unix.Mount(filesystem, r.path(path), filesystem, flags, options)); err != nil {
		return fmt.Errorf("mounting %s at %s: %w", filesystem, path, err)
	}
	return nil
}

// The flags of bind.
const (
	writable = 0
	readOnly = unix.MS_RDONLY
)

// bind shows a file or directory on the node, without the mounts below it.
func (r rootFilesystem) bind(from, to string, flags uintptr) error {
	info, err := os.Stat(from)
	if _, missing := os.Stat(r.path(to)); err == nil && missing != nil {
		if info.IsDir() {
			err = os.MkdirAll(r.path(to), 0o755)
		} else {
			err = r.write(to, "")
		}
	}
	if err == nil {
		err = unix.Mount(from, r.path(to), "", unix.MS_BIND, "")
	}
	if err == nil {
		err = unix.Mount("", r.path(to), "", unix.MS_BIND|unix.MS_REMOUNT|flags, "")
	}
	if err != nil {
		return fmt.Errorf("binding %s to %s: %w", from, to, err)
	}
	return nil
}
