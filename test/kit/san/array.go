package san

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

const (
	// BlockSize is that of the filesystems, and of ChangedBlocks.
	BlockSize    = 4096
	volumeSize   = 16 << 20
	pathsPerNode = 2
)

// Volume is a volume of the array.
type Volume struct {
	Name  string
	Model Model
}

// Disk is a volume as one node sees it.
type Disk struct{ Volume, Node string }

// serial differs between the nodes, because they share one multipathd, which would join their paths in one map.
func (d Disk) serial() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(d.Node+"/"+d.Volume)))[:25]
}

// WWID is also the name of the disk's multipath map.
func (d Disk) WWID() string { return "36001405" + d.serial() }

// Dir is where the guest mounts the disk.
func (d Disk) Dir() string { return filepath.Join("/mnt", d.Node, d.Volume) }

func targetOf(node string) string { return "iqn.2026-01.test.array:" + node }

// array has one target for each node, and so a range of LUNs for each.
type array struct {
	ctx     context.Context
	mu      sync.Mutex
	volumes map[string]*volume
	luns    map[Disk]int
	// portals are the addresses of each node's target.
	portals map[string][]string
}

type volume struct {
	model Model
	file  string
	// created is the first content of file.
	created []byte
	// backstores serve file, one for each node that has had the volume.
	backstores map[string]string
}

func (a *array) locked(operation func(*guestos.Script)) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := &guestos.Script{Ctx: a.ctx, Name: "array"}
	operation(s)
	return s.Err
}

func (a *array) withVolume(name string, operation func(*guestos.Script, *volume)) error {
	return a.locked(func(s *guestos.Script) {
		if v := a.volumes[name]; v != nil {
			operation(s, v)
		} else {
			s.Check(fmt.Errorf("there is no volume %s", name))
		}
	})
}

// Create serves SAN.Create.
func (a *array) Create(v Volume, _ *bool) error {
	return a.locked(func(s *guestos.Script) {
		if a.volumes[v.Name] != nil {
			return
		}
		file := filepath.Join(guestos.StorageDir, v.Name)
		s.Exec("mke2fs -q -t ext4 -b %d -E lazy_itable_init=0 %s %d", BlockSize, file, volumeSize/BlockSize)
		content, err := os.ReadFile(file)
		if s.Check(err); s.Err == nil {
			a.volumes[v.Name] = &volume{model: v.Model, file: file, created: content, backstores: map[string]string{}}
		}
	})
}

// Delete serves SAN.Delete. The kernel refuses to remove a backstore that is mapped.
func (a *array) Delete(name string, _ *bool) error {
	return a.locked(func(s *guestos.Script) {
		v := a.volumes[name]
		if v == nil {
			return
		}
		for _, dir := range v.backstores {
			s.Remove(dir)
		}
		if s.Remove(v.file); s.Err == nil {
			delete(a.volumes, name)
		}
	})
}

// Map serves SAN.Map.
func (a *array) Map(d Disk, _ *bool) error {
	return a.withVolume(d.Volume, func(s *guestos.Script, v *volume) {
		if a.luns[d] != 0 {
			return
		}
		if a.portals[d.Node] == nil {
			a.addTarget(s, d.Node)
		}
		if v.backstores[d.Node] == "" {
			v.backstores[d.Node] = s.NewBackstore(guestos.Backstore{File: v.file, Size: volumeSize, Serial: d.serial(), Vendor: v.model.Vendor, Product: v.model.Product})
		}
		lun := a.lowestFreeLUN(d.Node)
		link := guestos.LUNLink(targetOf(d.Node), lun)
		s.Mkdir(filepath.Dir(link))
		if s.Symlink(v.backstores[d.Node], link); s.Err == nil {
			a.luns[d] = lun
			s.Logf("mapped %s to LUN %d of %s", d.Volume, lun, d.Node)
		}
	})
}

func (a *array) addTarget(s *guestos.Script, node string) {
	s.EnableTarget(targetOf(node))
	network := len(a.portals)
	for path := range pathsPerNode {
		address := fmt.Sprintf("127.1.%d.%d", network, path+1)
		s.AddPortal(targetOf(node), address)
		a.portals[node] = append(a.portals[node], address)
	}
}

// lowestFreeLUN leaves out LUN 0, for which the target serves a dummy while it is not mapped.
func (a *array) lowestFreeLUN(node string) int {
	used := map[int]bool{}
	for d, lun := range a.luns {
		if d.Node == node {
			used[lun] = true
		}
	}
	lun := 1
	for used[lun] {
		lun++
	}
	return lun
}

// Unmap serves SAN.Unmap.
func (a *array) Unmap(d Disk, _ *bool) error {
	return a.locked(func(s *guestos.Script) {
		lun := a.luns[d]
		if lun == 0 {
			return
		}
		if s.Remove(guestos.LUNLink(targetOf(d.Node), lun)); s.Err == nil {
			delete(a.luns, d)
			s.Logf("unmapped %s from LUN %d of %s", d.Volume, lun, d.Node)
		}
	})
}

// LUNs serves SAN.LUNs.
func (a *array) LUNs(_ bool, luns *map[Disk]int) error {
	return a.locked(func(*guestos.Script) { *luns = maps.Clone(a.luns) })
}

// ChangedBlocks serves SAN.ChangedBlocks.
func (a *array) ChangedBlocks(name string, changed *int) error {
	return a.withVolume(name, func(s *guestos.Script, v *volume) {
		content, err := os.ReadFile(v.file)
		s.Check(err)
		for i := 0; i < len(content); i += BlockSize {
			if !bytes.Equal(content[i:i+BlockSize], v.created[i:i+BlockSize]) {
				*changed++
			}
		}
	})
}

// locate returns what a driver would pass to its node in the publish context. The LUN is 0 if the disk is not mapped.
func (a *array) locate(d Disk) (portals []string, lun int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.portals[d.Node], a.luns[d]
}
