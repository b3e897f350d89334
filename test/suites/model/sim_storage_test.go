package model

import (
	"context"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/addonsserver"
)

// driverSocket is a file for --csi-address to name. Nothing connects to it.
var driverSocket string

// storage holds the volumes of blockDriver, and is its controller plugin. It is lax: it publishes a volume to any
// number of nodes, and an old mount works again once its fence is lifted. The world's lock guards it.
type storage struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	w         *world
	socket    *bufconn.Listener
	published sets.Set[publication]
	// blocked has the CIDRs of the network fence.
	blocked sets.Set[string]
	// shares are the volumes whose unpublish does nothing.
	shares sets.Set[string]
	// ignores is a node for which no call of a fence is answered, or nil.
	ignores *machine
	// fences counts the calls that took a volume from a pod.
	fences int
}

type publication struct{ volume, node string }

func newStorage(w *world) *storage {
	return &storage{w: w, socket: bufconn.Listen(bufferSize), published: sets.New[publication](), blocked: sets.New[string](), shares: sets.New[string]()}
}

func (s *storage) serve() (stop func()) {
	server := grpc.NewServer()
	csi.RegisterIdentityServer(server, s)
	csi.RegisterControllerServer(server, s)
	for _, service := range addonsserver.Services(blockDriver, s) {
		server.RegisterService(service, s)
	}
	go server.Serve(s.socket)
	return server.Stop
}

// admits reports whether a machine's writes would reach a volume.
func (s *storage) admits(m *machine, name string) bool {
	switch {
	case !needsAttachment(name), s.w.fenceDoesNothing:
		return true
	case s.fencesByUnpublish():
		return s.shares.Has(name) || s.published.Has(publication{name, m.name})
	}
	return !s.blocked.Has(m.addressOf(name) + "/32")
}

func (s *storage) fencesByUnpublish() bool {
	return s.w.storageFence == classfence.Detach || s.w.detachFence
}

func (s *storage) publish(p publication) {
	if !s.published.Has(p) {
		s.w.checkPublish(s.w.machine(p.node), p.volume)
	}
	s.published.Insert(p)
}

// unpublish returns how long it has yet to take.
func (s *storage) unpublish(p publication) time.Duration {
	return s.w.advanceFence(fenceTarget{s.w.machine(p.node), p.volume}, !s.published.Has(p), func() {
		if s.published.Has(p) {
			s.revoke(func() { s.published.Delete(p) })
		}
	})
}

// block returns how long it has yet to take. The addresses belong to one machine.
func (s *storage) block(cidrs []string) time.Duration {
	cut := func() {
		starting := s.findStartingPods()
		s.revoke(func() { s.blocked.Insert(cidrs...) })
		s.noteShutOut(starting)
	}
	for _, m := range s.w.machines {
		if slices.Contains(cidrs, m.address+"/32") {
			return s.w.advanceFence(fenceTarget{m, itsAddresses}, s.blocked.HasAll(cidrs...), cut)
		}
	}

	cut()
	return 0
}

// findStartingPods returns the pods that are left to Kubernetes, and have yet to mount a volume that admits their node.
func (s *storage) findStartingPods() (starting []*v1.Pod) {
	for _, template := range s.w.workloads {
		pod := s.w.podOf(template.Name)
		if !isAlive(pod) || pod.Spec.NodeName == "" || !isLeftToKubernetes(pod) {
			continue
		}
		if m := s.w.machine(pod.Spec.NodeName); m.isBooted() && m.runs[template.Name] == "" && s.admits(m, template.Name) {
			starting = append(starting, pod)
		}
	}
	return starting
}

// noteShutOut notes those of the pods whose mounts the storage now refuses. They lose as much as a pod that runs.
func (s *storage) noteShutOut(starting []*v1.Pod) {
	for _, pod := range starting {
		if m := s.w.machine(pod.Spec.NodeName); !s.admits(m, workloadOf(pod)) {
			s.w.noteIntervention(intervention{kind: cutsOff, machine: m, workload: workloadOf(pod), pod: pod})
		}
	}
}

// revoke makes a change, and notes each running pod that loses its volume by it.
func (s *storage) revoke(change func()) {
	writers := map[string][]*machine{}
	for _, pod := range s.w.workloads {
		writers[pod.Name] = s.w.writersOf(pod.Name)
	}
	change()
	for name, machines := range writers {
		for _, m := range machines {
			if !s.admits(m, name) {
				s.fences++
				m.fenced.Insert(name)
				s.w.logf("the storage cuts %s off from volume %s", m.name, name)
				s.w.checkCutOff(m, name)
			}
		}
	}
}

func (*storage) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (*storage) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: blockDriver}, nil
}

func (*storage) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{{Type: &csi.PluginCapability_Service_{Service: service}}}}, nil
}

func (*storage) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	rpc := &csi.ControllerServiceCapability_RPC{Type: csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME}
	return &csi.ControllerGetCapabilitiesResponse{Capabilities: []*csi.ControllerServiceCapability{{Type: &csi.ControllerServiceCapability_Rpc{Rpc: rpc}}}}, nil
}

func (s *storage) ControllerPublishVolume(_ context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	s.w.do(func() { s.publish(publication{r.VolumeId, r.NodeId}) })
	return &csi.ControllerPublishVolumeResponse{}, nil
}

func (s *storage) ControllerUnpublishVolume(ctx context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	if err := s.hangIf(ctx, func(ignored *machine) bool { return ignored.name == r.NodeId }); err != nil {
		return nil, err
	}

	err := s.w.awaitFence(ctx, func() time.Duration { return s.unpublish(publication{r.VolumeId, r.NodeId}) })
	return &csi.ControllerUnpublishVolumeResponse{}, err
}

// hangIf waits until the caller gives up, if a call is about the node that the storage ignores.
func (s *storage) hangIf(ctx context.Context, isAbout func(*machine) bool) error {
	var hangs bool
	s.w.do(func() { hangs = s.ignores != nil && isAbout(s.ignores) })
	if !hangs {
		return nil
	}

	<-ctx.Done()
	return ctx.Err()
}

func (s *storage) Fence(ctx context.Context, r addonsserver.Request) error {
	if err := s.checkQuorum(); err != nil {
		return err
	}

	var cidrs []string
	for _, c := range r.CIDRs {
		if err := s.hangIf(ctx, func(ignored *machine) bool { return c.CIDR == ignored.address+"/32" }); err != nil {
			return err
		}
		cidrs = append(cidrs, c.CIDR)
	}

	return s.w.awaitFence(ctx, func() time.Duration { return s.block(cidrs) })
}

func (s *storage) Unfence(_ context.Context, r addonsserver.Request) error {
	if err := s.checkQuorum(); err != nil {
		return err
	}
	for _, c := range r.CIDRs {
		s.w.do(func() { s.blocked.Delete(c.CIDR) })
	}
	return nil
}

func (s *storage) Fenced(context.Context, addonsserver.Request) (cidrs []string, _ error) {
	s.w.do(func() { cidrs = sets.List(s.blocked) })
	return cidrs, nil
}
