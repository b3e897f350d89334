package state

import (
	"fmt"
	"slices"
)

// Parameters of CreateVolume that give a directory volume a habit of real storage, and their values.
const (
	// FencedMountParameter says what a mount does behind a fence, in place of failing with EIO.
	FencedMountParameter = "fencedMount"
	// Hangs makes all I/O and the unstage wait until the node has access again, as with a multipath device that queues.
	Hangs = "hangs"
	// ReusesLUN sends the I/O to the next volume that is published to the node.
	ReusesLUN = "reusesLUN"

	// ReadWriteManyParameter says what kind of volume several nodes get.
	ReadWriteManyParameter = "readWriteMany"
	// Share is a volume whose unpublish takes no access away.
	Share = "share"
)

// checkQuirks keeps a misspelt value from passing for well-behaved storage.
func checkQuirks(parameters map[string]string) error {
	for name, known := range map[string][]string{FencedMountParameter: {Hangs, ReusesLUN}, ReadWriteManyParameter: {Share}} {
		value, ok := parameters[name]
		switch {
		case !ok:
		case IsBlock(parameters):
			return fmt.Errorf("%w parameter %s: block volumes do not have it", ErrInvalid, name)
		case !slices.Contains(known, value):
			return fmt.Errorf("%w parameter %s: %q is not one of %q", ErrInvalid, name, value, known)
		}
	}
	return nil
}

func (v Volume) isShare(p Publication) bool {
	return v.Parameters[ReadWriteManyParameter] == Share && p.Mode == multiNodeWriters
}

// NextOnLUN returns the volume that now has the LUN which another had at a node, or "".
func NextOnLUN(ledger []Entry, id, node string) string {
	holder := id
	for _, entry := range ledger {
		takesIt := holder == "" || entry.Volume == id
		switch {
		case entry.Node != node:
		case entry.Op == OpPublish && takesIt:
			holder = entry.Volume
		case entry.Op == OpUnpublish && entry.Volume == holder:
			holder = ""
		}
	}
	if holder == id {
		return ""
	}
	return holder
}
