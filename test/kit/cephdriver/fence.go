package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
	"github.com/ha-sidecar/ha-sidecar/test/kit/addonsserver"
)

const clusterID = "rook-ceph"

// checkRequest demands what ceph-csi needs in order to connect.
func checkRequest(parameters, secrets map[string]string) error {
	if parameters["clusterID"] != clusterID || secrets["userKey"] == "" {
		return status.Errorf(codes.InvalidArgument, "the request needs the clusterID %s and a secret with userKey", clusterID)
	}
	return nil
}

// fence is the network fence of csi-addons.
type fence struct{ volumes backend }

func (f fence) Fence(ctx context.Context, r addonsserver.Request) error {
	ranges, err := rangesOf(r)
	if err != nil {
		return err
	}
	if err := f.volumes.evict(ctx, r.Secrets, ranges); err != nil {
		return err
	}
	return changeBlocklist(ctx, r.Secrets, "add", ranges)
}

func (fence) Unfence(ctx context.Context, r addonsserver.Request) error {
	ranges, err := rangesOf(r)
	if err != nil {
		return err
	}
	return changeBlocklist(ctx, r.Secrets, "rm", ranges)
}

func (fence) Fenced(context.Context, addonsserver.Request) ([]string, error) {
	return nil, status.Error(codes.Unimplemented, "the driver lists no fences")
}

func rangesOf(r addonsserver.Request) (ranges []netip.Prefix, err error) {
	for _, block := range r.CIDRs {
		prefix, err := netip.ParsePrefix(block.CIDR)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		ranges = append(ranges, prefix)
	}
	if len(ranges) == 0 {
		return nil, status.Error(codes.InvalidArgument, "the request has no CIDR")
	}
	return ranges, checkRequest(r.Parameters, r.Secrets)
}

func changeBlocklist(ctx context.Context, u user, operation string, ranges []netip.Prefix) error {
	args := []string{"change_blocklist", operation}
	for _, r := range ranges {
		args = append(args, r.String())
	}

	// As in ceph-csi, a denial has no code of its own, so only Ceph's text tells it from other errors.
	if err := u.do(ctx, "cephclient", args...); err != nil {
		return status.Error(codes.Internal, strings.TrimSpace(err.Error()))
	}
	return nil
}

// fenceClients encodes the address of one new connection, which need not be that of any mount.
func fenceClients(ctx context.Context, decode decoder) ([]byte, error) {
	r, err := decode.request()
	if err != nil {
		return nil, err
	}
	out, err := user(r.Secrets).run(ctx, "cephclient", "address", firstMonitor(ctx, onAnotherNode))
	fsid, address, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	return field(1, field(1, []byte(fsid)), field(2, field(1, []byte(address+"/32")))), err
}

// registerAddons adds to the services of package csiaddons what only the csi-addons sidecar calls. The fields are
// those of github.com/csi-addons/spec.
func registerAddons(s *grpc.Server, name string, onNode bool, f fence) {
	// A controller has CONTROLLER_SERVICE and NETWORK_FENCE, and a node NODE_SERVICE and GET_CLIENTS_TO_FENCE.
	capability := number(1)
	if onNode {
		capability = number(2)
	}
	for _, service := range addonsserver.Services(name, f) {
		if service.ServiceName == csiaddons.FenceService {
			service.Methods = append(service.Methods, method("GetFenceClients", fenceClients))
		} else {
			service.Methods = []grpc.MethodDesc{
				constant(csiaddons.IdentityMethod, field(1, []byte(name))),
				constant(csiaddons.CapabilitiesMethod, field(1, field(1, capability)), field(1, field(3, capability))),
				constant("Probe", field(1, number(1))),
			}
		}
		s.RegisterService(service, nil)
	}
}

// decoder reads the request of a call into a message.
type decoder func(any) error

// request reads and checks a request of the fence service.
func (decode decoder) request() (r addonsserver.Request, err error) {
	message, err := csiaddons.NewRequest()
	if err == nil {
		err = decode(message)
	}
	if err != nil {
		return r, err
	}
	content, err := protojson.Marshal(message)
	if err == nil {
		err = json.Unmarshal(content, &r)
	}
	if err != nil {
		return r, fmt.Errorf("reading the request: %w", err)
	}
	return r, checkRequest(r.Parameters, r.Secrets)
}

// method answers with an encoded message.
func method(name string, answer func(context.Context, decoder) ([]byte, error)) grpc.MethodDesc {
	return grpc.MethodDesc{MethodName: name, Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		encoded, err := answer(ctx, decode)
		reply := &emptypb.Empty{}
		reply.ProtoReflect().SetUnknown(encoded)
		return reply, err
	}}
}

func constant(name string, fields ...[]byte) grpc.MethodDesc {
	return method(name, func(context.Context, decoder) ([]byte, error) { return slices.Concat(fields...), nil })
}

// field encodes a string or a message.
func field(n protowire.Number, content ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), slices.Concat(content...))
}

// number encodes a message whose first field is an enum or a bool.
func number(value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), value)
}
