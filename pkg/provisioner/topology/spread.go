package topology

import (
	"hash/fnv"
	"strconv"
	"strings"
)

// spread picks one of n segments for a claim, so that the claims of a StatefulSet are distributed round-robin.
//
// Such claims are named <template>-<set>-<ordinal>. The ordinal is added to a hash of the part just before it,
// so that all volumes of a pod share a segment. Other claims use a hash of the whole name. The hash is
// external-provisioner's 32-bit FNV-1, so that existing sets continue their sequence. Here the sum does not
// wrap at 32 bits, which could put consecutive replicas in one segment.
func spread(claimName string, n int) int {
	if n == 0 {
		return 0
	}
	name, ordinal := claimName, uint64(0)
	if dash := strings.LastIndexByte(claimName, '-'); dash >= 0 {
		if number, err := strconv.ParseUint(claimName[dash+1:], 10, 32); err == nil {
			name, ordinal = claimName[:dash], number
			name = name[strings.LastIndexByte(name, '-')+1:]
		}
	}
	hash := fnv.New32()
	_, _ = hash.Write([]byte(name)) // it never fails
	return int((uint64(hash.Sum32()) + ordinal) % uint64(n))
}
