package nodehost

import (
	"fmt"
	"os"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// share is a directory of this machine that the guest mounts with 9p.
type share struct {
	path string
	// tag is the source of the guest's mount.
	tag string
	// programs are read-only, so the guest may cache them. Without a cache, the guest's writes reach this machine at once.
	programs bool
}

// systemShare is the guest's /usr.
var systemShare = share{tag: "usr", programs: true}

// sharesFor returns the directories that "localcluster node boot" needs with these flags.
func sharesFor(bin string, flags []string) ([]share, error) {
	shares := []share{{path: bin, tag: "bin", programs: true}}
	if folder := os.Getenv(programsVariable); folder != "" {
		shares = append(shares, share{path: folder, tag: "kubernetes", programs: true})
	}

	for i, flag := range flags {
		paths, isShare := strings.CutPrefix(flag, "--share=")
		if !isShare {
			continue
		}
		path, _, _ := strings.Cut(paths, ":")

		mount, mounted, err := mounts.At(path)
		if err != nil {
			return nil, err
		}

		// The node plugin finds the names of the array's files by the source of the array's mount.
		tag := fmt.Sprint("share", i)
		if mounted {
			tag = mount.Source
		}
		shares = append(shares, share{path: path, tag: tag})
	}
	return shares, nil
}

func (s share) qemuArgs() []string {
	// An ID must begin with a letter, and a tag may begin with a digit.
	option := fmt.Sprintf("local,id=fs-%s,mount_tag=%[1]s,security_model=none,multidevs=remap,path=%s", s.tag, strings.ReplaceAll(s.path, ",", ",,"))
	if s.programs {
		option += ",readonly=on"
	}
	return []string{"-virtfs", option}
}

func (s share) mountOptions() string {
	const transport = "trans=virtio,version=9p2000.L,msize=512000"
	if s.programs {
		return transport + ",cache=loose"
	}
	return transport + ",cache=none"
}
