package ceph

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

// status is a part of the output of ceph status.
type status struct {
	Health struct {
		Status string
		Checks map[string]struct{}
	}
	Quorum []int
	OSDMap struct {
		Up int `json:"num_up_osds"`
	}
	PGMap struct {
		States []struct {
			Name string `json:"state_name"`
		} `json:"pgs_by_state"`
	}
}

// healthy asks for more than HEALTH_OK, which Ceph also reports in the first minute of some troubles.
func (s status) healthy() bool {
	clean := len(s.PGMap.States) == 1 && s.PGMap.States[0].Name == "active+clean"
	return clean && s.Health.Status == "HEALTH_OK" && len(s.Quorum) == 3 && s.OSDMap.Up == 3
}

// AwaitHealthy waits for HEALTH_OK with all monitors and OSDs, and with three copies of all data.
func (c *Cluster) AwaitHealthy(ctx context.Context) error {
	var last status
	if err := wait.PollUntilContextCancel(ctx, 2*time.Second, true, func(ctx context.Context) (bool, error) {
		var now status
		if err := c.query(ctx, "status", &now); err != nil {
			return false, err
		}
		last = now
		return now.healthy(), nil
	}); err != nil {
		return fmt.Errorf("waiting until Ceph is healthy: %w; its last status: %+v", err, last)
	}
	return nil
}

// Blocklist is the ranges that Ceph has refused from an instant on. It lacks the entries for single clients, which
// Ceph's daemons make themselves.
type Blocklist struct {
	Since  time.Time
	Ranges []netip.Prefix
}

// Blocklists returns the blocklist of every OSD map that there has been, oldest first.
func (c *Cluster) Blocklists(ctx context.Context) (_ []Blocklist, err error) {
	var maps []struct {
		Modified string
		Ranges   []string
	}
	if err := c.query(ctx, "blocklists", &maps); err != nil {
		return nil, err
	}
	lists := make([]Blocklist, len(maps))
	for i, m := range maps {
		if lists[i].Since, err = time.Parse("2006-01-02T15:04:05-0700", m.Modified); err != nil {
			return nil, fmt.Errorf("reading the time of an OSD map: %w", err)
		}
		for _, entry := range m.Ranges {
			prefix, err := netip.ParsePrefix(strings.NewReplacer("cidr:", "", ":0/", "/", "[", "", "]", "").Replace(entry))
			if err != nil {
				return nil, fmt.Errorf("reading the blocklist: %w", err)
			}
			lists[i].Ranges = append(lists[i].Ranges, prefix)
		}
	}
	return lists, nil
}

// ReadFile reads a file of a CephFS volume through a new client.
func (c *Cluster) ReadFile(ctx context.Context, volume *v1.PersistentVolume, name string) ([]byte, error) {
	return c.run(ctx, "cephclient", "read_file", path.Join("/", volume.Spec.CSI.VolumeHandle, name))
}

// Export copies a snapshot of an RBD volume to a file, and returns the path that the file has on the nodes.
func (c *Cluster) Export(ctx context.Context, volume *v1.PersistentVolume) (string, error) {
	image := volume.Spec.CSI.VolumeHandle
	_, err := c.run(ctx, "sh", "-ec", "rbd snap create $0@export; rbd export --no-progress $0@export /tmp/$0", image)
	return path.Join(rootOnNodes, "tmp", image), err
}

func (c *Cluster) query(ctx context.Context, function string, result any) error {
	out, err := c.run(ctx, "cephclient", function)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, result); err != nil {
		return fmt.Errorf("reading Ceph's %s: %w", function, err)
	}
	return nil
}
