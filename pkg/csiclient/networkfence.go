package csiclient

import (
	"cmp"
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
)

// Full names of the calls of csi-addons.
const (
	methodFence        = "/" + csiaddons.FenceService + "/" + csiaddons.FenceMethod
	methodUnfence      = "/" + csiaddons.FenceService + "/" + csiaddons.UnfenceMethod
	methodIdentity     = "/" + csiaddons.IdentityService + "/" + csiaddons.IdentityMethod
	methodCapabilities = "/" + csiaddons.IdentityService + "/" + csiaddons.CapabilitiesMethod
)

// Field numbers of csi-addons' GetCapabilitiesResponse:
//
//	message GetCapabilitiesResponse { repeated Capability capabilities = 1; }
//	message Capability              { ... NetworkFence network_fence = 3; }
//	message NetworkFence            { Type type = 1; } // 1 is NETWORK_FENCE
//
// and of its GetIdentityResponse: string name = 1.
const (
	fieldName         = protowire.Number(1)
	fieldCapabilities = protowire.Number(1)
	fieldNetworkFence = protowire.Number(3)
	fieldFenceType    = protowire.Number(1)
	typeNetworkFence  = 1
)

// FenceNetwork blocks all access from cidrs to the storage cluster that the parameters name. After an
// error the state of the fence is unknown.
func (c *Client) FenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return c.callFence(ctx, csiaddons.FenceMethod, methodFence, cidrs, parameters, secrets)
}

// UnfenceNetwork undoes FenceNetwork. It is idempotent.
func (c *Client) UnfenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return c.callFence(ctx, csiaddons.UnfenceMethod, methodUnfence, cidrs, parameters, secrets)
}

func (c *Client) callFence(ctx context.Context, method, fullMethod string, cidrs []string, parameters, secrets map[string]string) error {
	request, err := csiaddons.FenceRequest(cidrs, parameters, secrets)
	if err != nil {
		return err
	}

	s, err := c.acquire(method)
	if err != nil {
		return err
	}
	defer s.release()

	if err := c.checkAddons(ctx, s.name); err != nil {
		return err
	}
	return c.addonsConn(s).Invoke(ctx, fullMethod, request, &emptypb.Empty{})
}

// prepareAddons makes the connection to csi-addons where that has a socket of its own.
func (c *Client) prepareAddons() error {
	if c.cfg.AddonsAddress == "" {
		return nil
	}
	path, err := socketPath(c.cfg.AddonsAddress)
	if err != nil {
		return fmt.Errorf("configuring the client of csi-addons: %w", err)
	}

	c.addons, err = c.newConn(func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	})
	return err
}

func (c *Client) addonsConn(s *session) *grpc.ClientConn {
	return cmp.Or(c.addons, s.conn)
}

// checkAddons verifies that a separate csi-addons socket belongs to this driver. Another driver could acknowledge a
// fence while the node still has access to this driver's volumes.
func (c *Client) checkAddons(ctx context.Context, name string) error {
	if c.addons == nil {
		return nil
	}

	reply := &emptypb.Empty{}
	if err := c.addons.Invoke(ctx, methodIdentity, &emptypb.Empty{}, reply); err != nil {
		return fmt.Errorf("reading the identity of csi-addons at %s: %w", c.cfg.AddonsAddress, err)
	}

	var other string
	err := eachBytesField(reply.ProtoReflect().GetUnknown(), fieldName, func(b []byte) error {
		other = string(b)
		return nil
	})

	if err != nil || other != name {
		return &Problem{
			What: fmt.Sprintf("csi-addons at %s is served by driver %q, and not by %s", c.cfg.AddonsAddress, oneLine(other, maxReason), name),
			Do:   "set --csi-addons-address to the socket of this driver",
			Err:  err,
		}
	}
	return nil
}

// servesNetworkFence reports whether the driver advertises NetworkFence of csi-addons.
func (c *Client) servesNetworkFence(ctx context.Context, s *session, name string) (bool, error) {
	if err := c.checkAddons(ctx, name); err != nil {
		return false, err
	}

	reply := &emptypb.Empty{}
	err := c.addonsConn(s).Invoke(ctx, methodCapabilities, &emptypb.Empty{}, reply)
	if status.Code(err) == codes.Unimplemented {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return decodeNetworkFence(reply.ProtoReflect().GetUnknown())
}

// decodeNetworkFence finds NETWORK_FENCE in a GetCapabilitiesResponse.
func decodeNetworkFence(reply []byte) (serves bool, err error) {
	err = eachBytesField(reply, fieldCapabilities, func(capability []byte) error {
		return eachBytesField(capability, fieldNetworkFence, func(fence []byte) error {
			return eachField(fence, func(num protowire.Number, typ protowire.Type, value []byte) error {
				if num == fieldFenceType && typ == protowire.VarintType {
					kind, _ := protowire.ConsumeVarint(value)
					serves = serves || kind == typeNetworkFence
				}
				return nil
			})
		})
	})
	return serves, err
}
