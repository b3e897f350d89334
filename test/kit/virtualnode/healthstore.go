package virtualnode

import (
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

// healthStore keeps Pod.status.volumeStatuses of every pod. As in the
// kubelet, only a change of the set of (status, reason) counts.
type healthStore struct {
	clock clock.PassiveClock

	mu   sync.Mutex
	pods map[types.UID][]v1.PodVolumeStatus
}

func newHealthStore(c clock.PassiveClock) *healthStore {
	return &healthStore{clock: c, pods: map[types.UID][]v1.PodVolumeStatus{}}
}

// seed initializes an unknown pod from its API status.
func (s *healthStore) seed(uid types.UID, health []v1.PodVolumeStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.pods[uid]; !ok {
		s.pods[uid] = slices.Clone(health)
	}
}

func (s *healthStore) get(uid types.UID) ([]v1.PodVolumeStatus, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	health, ok := s.pods[uid]
	return slices.Clone(health), ok
}

func (s *healthStore) forget(uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pods, uid)
}

// set stores a volume's faults, and reports whether its health changed.
func (s *healthStore) set(uid types.UID, volume string, faults []v1.VolumeHealthCondition) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	health, ok := s.pods[uid]
	if !ok {
		return false // The pod is gone, or not synced yet.
	}
	i := slices.IndexFunc(health, func(h v1.PodVolumeStatus) bool { return h.Name == volume })
	entry := podhealth.Entry(volume, s.clock.Now(), faults...)
	if i >= 0 && sameConditions(health[i].HealthStatus.HealthConditions, entry.HealthStatus.HealthConditions) {
		return false
	}
	health = slices.Clone(health)
	if i >= 0 {
		health[i] = entry
	} else {
		health = append(health, entry)
	}
	s.pods[uid] = health
	return true
}

// sameConditions compares sets of (status, reason).
func sameConditions(a, b []v1.VolumeHealthCondition) bool {
	if len(a) != len(b) {
		return false
	}
	for _, x := range a {
		if !slices.ContainsFunc(b, func(y v1.VolumeHealthCondition) bool { return x.Status == y.Status && x.Reason == y.Reason }) {
			return false
		}
	}
	return true
}
