// Package networkfence is the FenceController service of csi-addons of the simulated driver.
package networkfence

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/test/kit/addonsserver"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Server cuts nodes off by their addresses.
type Server struct{ Store *state.Store }

// Fence returns once no operation from the nodes is in flight.
func (s Server) Fence(ctx context.Context, r addonsserver.Request) error { return s.set(ctx, r, true) }

// Unfence undoes Fence.
func (s Server) Unfence(ctx context.Context, r addonsserver.Request) error {
	return s.set(ctx, r, false)
}

func (s Server) set(ctx context.Context, r addonsserver.Request, refused bool) error {
	cluster := r.Parameters["clusterID"]
	if cluster == "" || len(r.CIDRs) == 0 {
		return status.Error(codes.InvalidArgument, "the parameter clusterID, or the cidrs, are missing")
	}
	var cidrs []string
	for _, c := range r.CIDRs {
		cidrs = append(cidrs, c.CIDR)
	}
	return failure(s.Store.SetNetworkFence(ctx, cluster, cidrs, refused))
}

// Fenced lists what the storage cluster refuses.
func (s Server) Fenced(_ context.Context, r addonsserver.Request) ([]string, error) {
	cidrs, err := s.Store.NetworkFences(r.Parameters["clusterID"])
	return cidrs, failure(err)
}

func failure(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, state.ErrInvalid):
		return status.Error(codes.InvalidArgument, err.Error())
	default:
		return status.Error(codes.Internal, err.Error())
	}
}
