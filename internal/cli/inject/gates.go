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
	gateHonorPolicy     = "HonorPVReclaimPolicy"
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
		if s.controller == provisioner && own[gateTopology] == "" && s.version() == nil {
			p.notef("The version of %s is not known. If it is older than v5, add --arg=--feature-gates=Topology=false to keep its default.", s)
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

// version returns the image's tag, or nil. The tag of a driver's own image, or of one of OpenShift, is not the sidecar's version.
func (s *sidecar) version() *version.Version {
	if name := imageName(s.Container); !sidecarImage.MatchString(name) || strings.HasPrefix(name, "ose-") {
		return nil
	}
	_, tag, _ := release.SplitImage(s.Image)
	parsed, _ := version.ParseGeneric(tag) // nil for a tag such as canary
	return parsed
}

func (s *sidecar) isOlderThan(limit string) bool {
	return s.version() != nil && s.version().LessThan(version.MustParseGeneric(limit))
}
