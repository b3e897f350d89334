package networkfence

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
)

// clients is what is published for one boot of a node.
type clients struct {
	uid    types.UID
	bootID string
	fenceaddress.Clients
}

// published keeps the addresses of CSIAddonsNodes. It polls, because the CRD may come later or never.
type published struct {
	drivers func() []string
	client  dynamic.Interface
	lists   singleflight.Group
	byNode  atomic.Pointer[map[string]clients]
}

func (p *published) of(node string) clients {
	if byNode := p.byNode.Load(); byNode != nil {
		return (*byNode)[node]
	}
	return clients{}
}

// refresh reads the addresses again. A missing CRD or permission is no error, and is described in absent.
//
// A node keeps all its addresses until it reboots. Each is that of one connection, and kubernetes-csi-addons deletes
// the object of a node that it cannot reach, which is just when the addresses are needed.
func (p *published) refresh(ctx context.Context, nodes []*v1.Node) (absent string, err error) {
	if p.client == nil {
		return "", nil
	}
	_, err, _ = p.lists.Do("", func() (any, error) {
		listed, err := fenceaddress.List(ctx, p.client, p.drivers()...)
		if err != nil && !fenceaddress.Unavailable(err) {
			return nil, err
		}
		byNode := map[string]clients{}
		for _, node := range nodes {
			c := clients{node.UID, node.Status.NodeInfo.BootID, listed[node.Name]}
			if earlier := p.of(node.Name); earlier.uid == c.uid && earlier.bootID == c.bootID {
				c.Clients = earlier.Add(c.Clients)
			}
			byNode[node.Name] = c
		}
		p.byNode.Store(&byNode)
		return nil, err
	})
	if fenceaddress.Unavailable(err) {
		return err.Error(), nil
	}
	return "", err
}
