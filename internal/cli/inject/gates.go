package inject

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

const (
	gateTopology        = "Topology"
	gateAttributesClass = "VolumeAttributesClass"
	gateGroupSnapshot   = "CSIVolumeGroupSnapshot"
)

// gates are feature gates, with "true" or "false".
type gates map[string]string

func (g gates) String() string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(g)) {
		pairs = append(pairs, name+"="+g[name])
	}
	return strings.Join(pairs, ",")
}

// translateGates joins the sidecars' feature gates. Of the gates that have an effect in ha-sidecar, only
// VolumeAttributesClass exists in two sidecars, so the resizer may need its own value for it.
func (p *plan) translateGates() error {
	joined, ofResizer := gates{}, ""
	for _, s := range p.replaced {
		own, err := s.gates()
		if err != nil {
			return err
		}
		if s.controller == resizer {
			ofResizer = cmp.Or(own[gateAttributesClass], "true")
		}
		if s.controller != provisioner {
			delete(own, gateAttributesClass)
		}
		maps.Copy(joined, own)
	}
	if len(joined) > 0 {
		p.flags["feature-gates"] = joined.String()
	}
	if ofResizer != "" && ofResizer != cmp.Or(joined[gateAttributesClass], "true") {
		p.flags["resizer-feature-gates"] = gates{gateAttributesClass: ofResizer}.String()
	}
	return nil
}

// gates returns the gates that the sidecar sets. It adds Topology for a provisioner in which that is off by default,
// because the gate changes each CreateVolume request. The other gates only enable objects that a user must create.
func (s *sidecar) gates() (gates, error) {
	own, text := gates{}, s.flags["feature-gates"]
	if s.controller == provisioner && s.isOlderThan("5.0") {
		own[gateTopology] = "false"
	}
	if value, given := s.flags["enable-volume-group-snapshots"]; given {
		text += "," + gateGroupSnapshot + "=" + value
	}
	for pair := range strings.SplitSeq(strings.ReplaceAll(text, " ", ""), ",") {
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		on, err := strconv.ParseBool(value)
		if err != nil {
			return nil, s.refuse("has the feature gate %q, which is neither true nor false", pair)
		}
		own[name] = strconv.FormatBool(on)
	}
	return own, nil
}

// isOlderThan goes by the image's tag. It is false if the image is a driver's own, or one of OpenShift, because their
// tags are not the sidecar's version.
func (s *sidecar) isOlderThan(limit string) bool {
	if name := imageName(s.Container); !sidecarImage.MatchString(name) || strings.HasPrefix(name, "ose-") {
		return false
	}
	_, tag, _ := release.SplitImage(s.Image)
	own, err := version.ParseGeneric(tag)
	return err == nil && own.LessThan(version.MustParseGeneric(limit))
}
