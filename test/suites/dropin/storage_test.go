//go:build integration

package dropin

import (
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// habit is something that public drivers do, and that CSI forbids or leaves open.
type habit string

const (
	detachesAnywhere     habit = "detaches from whichever node has the disk"   // Scaleway, Exoscale
	attachesTwice        habit = "attaches without checking other nodes"       // Proxmox, KubeVirt
	busyIsUnavailable    habit = "answers Unavailable for a disk in use"       // Civo
	failsSecondPublish   habit = "fails to publish what is published"          // Cinder
	listsOnlyAttached    habit = "lists only attached volumes"                 // vSphere
	spellsNodeIDs        habit = "lists node IDs in capitals"                  // as Linode lists other volume IDs
	imports              habit = "finds a volume by a parameter"               // HPE
	namesAfterClaim      habit = "finds a directory by the claim's name"       // NFS
	roundsUp             habit = "rounds sizes up to GiB"                      // most
	clonesBesideSource   habit = "makes a clone where its source is"           // ZFS LocalPV
	forgetsSource        habit = "omits the data source in a repeated reply"   // DigitalOcean
	failsSecondCreate    habit = "fails to create what exists"                 // Civo
	detachesBeforeDelete habit = "deletes an attached volume, and detaches it" // Hetzner
)

// The parameters of a class.
const (
	// parameterAccount names the sequence, each of which has a storage of its own.
	parameterAccount = "account"
	parameterImport  = "importVolumeName"
	parameterSubDir  = "subDir"
	parameterClaim   = "csi.storage.k8s.io/pvc/name"
	imported         = "payroll"
	zoneKey          = "topology.example.com/zone"
	gib              = 1 << 30
)

type method string

const (
	create    method = "CreateVolume"
	remove    method = "DeleteVolume"
	publish   method = "ControllerPublishVolume"
	unpublish method = "ControllerUnpublishVolume"
)

// faultText is the message of every fault.
const faultText = "the storage has a fault"

// fault makes the calls of a method fail, with or without their effect.
type fault struct {
	code         codes.Code
	effect, once bool
}

type disk struct {
	id, zone string
	size     int64
	deleted  bool
	// offered has the preferred zones of the request that made the disk.
	offered string
	// nodeIDs have the disk, and detachedFrom have lost it to a call since the last step.
	nodeIDs, detachedFrom []string
}

// storage is what one sequence has at one driver. The driver's mutex guards it.
type storage struct {
	habits []habit
	faults map[method]fault
	// disks are by the name of the request, or by the parameter that selects them.
	disks map[string]*disk
	// replies has the disks that each request has got, oldest first.
	replies map[string][]*disk
	// older has data from before the sequence. It is nil unless a parameter can select it.
	older *disk
	// lastCreate and lastUnpublish are the latest requests of their kind, or nil.
	lastCreate    *csi.CreateVolumeRequest
	lastUnpublish *csi.ControllerUnpublishVolumeRequest
}

func (s *storage) has(h habit) bool { return slices.Contains(s.habits, h) }

// call runs the effect of a call, as far as a fault lets it.
func (s *storage) call(m method, effect func() error) error {
	f, faulty := s.faults[m]
	if !faulty {
		return effect()
	}
	if f.once {
		delete(s.faults, m)
	}
	if f.effect {
		_ = effect() // the fault hides its result
	}
	return status.Error(f.code, faultText)
}

// create finds or makes the volume of a request. source is nil unless it is a clone.
func (s *storage) create(req *csi.CreateVolumeRequest, source *disk, newID string) (*csi.Volume, *disk, error) {
	key := req.GetName()
	switch {
	case s.has(imports):
		key = req.GetParameters()[parameterImport]
	case s.has(namesAfterClaim):
		key = req.GetParameters()[parameterClaim]
	}
	d := s.disks[key]
	exists := d != nil && !d.deleted
	repeated := slices.Contains(s.replies[req.GetName()], d)
	switch {
	case s.has(imports) && !exists:
		return nil, nil, status.Error(codes.NotFound, "there is no such volume to import")
	case s.has(failsSecondCreate) && repeated && exists:
		return nil, nil, status.Error(codes.Internal, "the name is taken")
	case !exists:
		d = s.newDisk(req, source, newID)
		s.disks[key] = d
	}
	if !slices.Contains(s.replies[req.GetName()], d) {
		s.replies[req.GetName()] = append(s.replies[req.GetName()], d)
	}
	volume := &csi.Volume{
		VolumeId: d.id, CapacityBytes: d.size, ContentSource: req.GetVolumeContentSource(),
		AccessibleTopology: []*csi.Topology{{Segments: map[string]string{zoneKey: d.zone}}},
	}
	if s.has(namesAfterClaim) {
		volume.VolumeId = "nas#" + key + "#" + req.GetName()
	}
	if omitsSource := s.has(forgetsSource) || s.has(imports); omitsSource && exists {
		volume.ContentSource = nil
	}
	return volume, d, nil
}

func (s *storage) newDisk(req *csi.CreateVolumeRequest, source *disk, id string) *disk {
	d := &disk{id: id, size: req.GetCapacityRange().GetRequiredBytes()}
	if preferred := zonesOf(req.GetAccessibilityRequirements().GetPreferred()); len(preferred) > 0 {
		d.zone = preferred[0]
		d.offered = strings.Join(preferred, ",")
	}
	if s.has(roundsUp) {
		d.size = (d.size + gib - 1) / gib * gib
	}
	if s.has(clonesBesideSource) && source != nil {
		d.zone = source.zone
	}
	return d
}

func zonesOf(topologies []*csi.Topology) (zones []string) {
	for _, topology := range topologies {
		zones = append(zones, topology.GetSegments()[zoneKey])
	}
	return zones
}

func (s *storage) delete(d *disk) error {
	if len(d.nodeIDs) > 0 && !s.has(detachesBeforeDelete) {
		return status.Error(codes.FailedPrecondition, "the volume is attached")
	}
	d.deleted, d.nodeIDs = true, nil
	return nil
}

func (s *storage) publish(d *disk, nodeID string, exclusive bool) error {
	published := slices.Contains(d.nodeIDs, nodeID)
	busy := exclusive && len(d.nodeIDs) > 0 && !s.has(attachesTwice)
	switch {
	case d.deleted:
		return status.Error(codes.NotFound, "the volume is deleted")
	case published && s.has(failsSecondPublish):
		return status.Error(codes.Internal, "the volume is in use")
	case published:
		return nil
	case busy && s.has(busyIsUnavailable):
		return status.Error(codes.Unavailable, "another node has the volume")
	case busy:
		return status.Error(codes.FailedPrecondition, "another node has the volume")
	}
	d.nodeIDs = append(d.nodeIDs, nodeID)
	return nil
}

func (s *storage) unpublish(d *disk, nodeID string) {
	d.nodeIDs = slices.DeleteFunc(d.nodeIDs, func(id string) bool {
		detaches := id == nodeID || s.has(detachesAnywhere)
		if detaches {
			d.detachedFrom = append(d.detachedFrom, id)
		}
		return detaches
	})
}

// entry returns nil for a volume that the list leaves out.
func (s *storage) entry(id string, d *disk) *csi.ListVolumesResponse_Entry {
	hidden := s.has(listsOnlyAttached) && len(d.nodeIDs) == 0
	if d.deleted || hidden {
		return nil
	}
	nodeIDs := slices.Clone(d.nodeIDs)
	if s.has(spellsNodeIDs) {
		for i := range nodeIDs {
			nodeIDs[i] = strings.ToUpper(nodeIDs[i])
		}
	}
	return &csi.ListVolumesResponse_Entry{Volume: &csi.Volume{VolumeId: id}, Status: &csi.ListVolumesResponse_VolumeStatus{PublishedNodeIds: nodeIDs}}
}
