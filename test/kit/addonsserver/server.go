// Package addonsserver serves the network fence of csi-addons for simulated drivers.
package addonsserver

import (
	"context"
	"encoding/json"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
)

// Server fences, for simulated drivers.
type Server interface {
	Fence(ctx context.Context, r Request) error
	Unfence(ctx context.Context, r Request) error
	// Fenced lists the addresses that are fenced.
	Fenced(ctx context.Context, r Request) ([]string, error)
}

// Request is what a Server is asked.
type Request struct {
	Parameters map[string]string `json:"parameters"`
	Secrets    map[string]string `json:"secrets"`
	CIDRs      []struct {
		CIDR string `json:"cidr"`
	} `json:"cidrs"`
}

// Services returns the gRPC services of a driver that fences with s. Its identity has the given name, and the
// capability NETWORK_FENCE.
func Services(name string, s Server) []*grpc.ServiceDesc {
	acknowledged := func(do func(context.Context, Request) error) func(context.Context, proto.Message) (proto.Message, error) {
		return func(ctx context.Context, m proto.Message) (proto.Message, error) {
			r, err := read(m)
			if err != nil {
				return nil, err
			}
			return &emptypb.Empty{}, do(ctx, r)
		}
	}

	list := func(ctx context.Context, m proto.Message) (proto.Message, error) {
		r, err := read(m)
		if err != nil {
			return nil, err
		}
		cidrs, err := s.Fenced(ctx, r)
		var reply []byte
		for _, cidr := range cidrs {
			reply = field(reply, 1, field(nil, 1, []byte(cidr)))
		}
		return raw(reply), err
	}

	// Type NETWORK_FENCE in the field network_fence of a capability.
	capabilities := raw(field(nil, 1, field(nil, 3, []byte{1 << 3, 1})))
	identity := raw(field(nil, 1, []byte(name)))
	return []*grpc.ServiceDesc{
		{ServiceName: csiaddons.FenceService, HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{
			method(csiaddons.FenceService, csiaddons.FenceMethod, acknowledged(s.Fence)), method(csiaddons.FenceService, csiaddons.UnfenceMethod, acknowledged(s.Unfence)),
			method(csiaddons.FenceService, csiaddons.ListMethod, list),
		}},
		{ServiceName: csiaddons.IdentityService, HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{
			method(csiaddons.IdentityService, csiaddons.IdentityMethod, func(context.Context, proto.Message) (proto.Message, error) { return identity, nil }),
			method(csiaddons.IdentityService, csiaddons.CapabilitiesMethod, func(context.Context, proto.Message) (proto.Message, error) { return capabilities, nil }),
		}},
	}
}

// method describes a unary gRPC method that decodes its request and passes it to do.
func method(service, name string, do func(context.Context, proto.Message) (proto.Message, error)) grpc.MethodDesc {
	handle := func(ctx context.Context, request any) (any, error) { return do(ctx, request.(proto.Message)) }
	return grpc.MethodDesc{MethodName: name, Handler: func(srv any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		request, err := csiaddons.NewRequest()
		if err != nil {
			return nil, err
		}
		if err := decode(request); err != nil {
			return nil, err
		}
		if intercept == nil {
			return handle(ctx, request)
		}
		return intercept(ctx, request, &grpc.UnaryServerInfo{Server: srv, FullMethod: "/" + service + "/" + name}, handle)
	}}
}

func read(m proto.Message) (r Request, err error) {
	content, err := protojson.Marshal(m)
	if err == nil {
		err = json.Unmarshal(content, &r)
	}
	if err != nil {
		return r, fmt.Errorf("reading a request to fence: %w", err)
	}
	return r, nil
}

// field appends a length-delimited protobuf field, such as a string or a message, to b.
func field(b []byte, num protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, num, protowire.BytesType), value)
}

// raw is a message that is encoded already.
func raw(encoded []byte) proto.Message {
	m := &emptypb.Empty{}
	m.ProtoReflect().SetUnknown(encoded)
	return m
}
