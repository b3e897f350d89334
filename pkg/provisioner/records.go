package provisioner

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
)

// claimRecord is what the controller remembers about provisioning for one claim.
type claimRecord struct {
	operation
	// savedAs is the name of the PersistentVolume that this process has saved for the claim. It is
	// cleared once the claim is seen bound.
	savedAs string
	// provisionFailures counts towards failedRetryThreshold.
	provisionFailures int
	// infeasible is the last request, if the provisioner has refused it as Infeasible.
	infeasible *infeasibleRequest
}

// operation tracks a volume that may exist without a PersistentVolume. It outlives its claim.
type operation struct {
	phase phase
	// claim is the claim as it was last seen.
	claim *v1.PersistentVolumeClaim
	// class is the claim's class as it was last seen, or nil.
	class *storagev1.StorageClass
	// pv is the PersistentVolume to save, in phase unsaved.
	pv *v1.PersistentVolume
	// inherited means that the previous leader started the operation, and may have finished it.
	inherited bool
	// maybeSaved means that the previous leader, or a request whose response was lost, may have saved
	// the PersistentVolume.
	maybeSaved bool

	// The remaining fields are only reported by Pending, and decide nothing.
	since, lastErrorAt time.Time
	errorCount         int
	lastError          string
}

// phase is how far an operation has come.
type phase uint8

const (
	idle              phase = iota // there is no operation
	uncertain                      // the volume may exist
	unsaved                        // the volume exists, and needs its PersistentVolume
	awaitingLateCalls              // the PersistentVolume is saved, but a call of the previous leader can still take effect
)

// setPhase starts or advances the operation of a claim.
func (ctrl *ProvisionController) setPhase(claim *v1.PersistentVolumeClaim, next phase, pv *v1.PersistentVolume) {
	class := ctrl.lastClass(claim)
	ctrl.claimRecords.update(claim.UID, func(r *claimRecord) {
		if r.phase == idle {
			r.since = ctrl.clock.Now()
		}
		r.phase = next
		r.claim = claim
		r.class = class
		r.pv = pv
	})
}

// lastClass returns the class of a claim, even if it was deleted during the claim's operation, or nil.
func (ctrl *ProvisionController) lastClass(claim *v1.PersistentVolumeClaim) *storagev1.StorageClass {
	return cmp.Or(ctrl.cachedClass(claim), ctrl.claimRecords.get(claim.UID).class)
}

// Values of the argument inherited of ensureOperation.
const fromEarlierLeader, fromThisLeader = true, false

// ensureOperation marks the volume of a claim as uncertain, unless more is already known.
func (ctrl *ProvisionController) ensureOperation(claim *v1.PersistentVolumeClaim, inherited bool) {
	ctrl.claimRecords.update(claim.UID, func(r *claimRecord) {
		if r.phase == idle {
			r.operation = operation{phase: uncertain, claim: claim, inherited: inherited, maybeSaved: inherited, since: ctrl.clock.Now()}
		}
	})
}

func (ctrl *ProvisionController) endOperation(uid types.UID) {
	ctrl.claimRecords.update(uid, func(r *claimRecord) { r.operation = operation{} })
}

// resolve ends the operation of a volume that has a PersistentVolume, or that will never get one. It
// lets a DurableProvisioner forget the volume too.
func (ctrl *ProvisionController) resolve(uid types.UID) {
	op := ctrl.claimRecords.get(uid).operation
	ctrl.endOperation(uid)
	if durable, ok := ctrl.provisioner.(DurableProvisioner); ok {
		durable.Settle(uid)
	}

	if op.inherited {
		ctrl.volumeQueue.Add(ctrl.pvName(op.claim)) // it may be in waitForInherited
	}
}

func (ctrl *ProvisionController) forgetSaved(uid types.UID) {
	if ctrl.claimRecords.get(uid).savedAs != "" { // update allocates, and every bound claim comes here
		ctrl.claimRecords.update(uid, func(r *claimRecord) { r.savedAs = "" })
	}
}

// forgetClaim drops everything about a deleted claim except its operation.
func (ctrl *ProvisionController) forgetClaim(uid types.UID) {
	ctrl.claimRecords.update(uid, func(r *claimRecord) { *r = claimRecord{operation: r.operation} })
	ctrl.reported.Forget(uid)
}

// volumeRecord is what the controller remembers about a PersistentVolume until it is gone.
type volumeRecord struct {
	// deleted keeps a stale cache from causing a second deletion.
	deleted deletionStep
	// claimed means that this process has seen the PersistentVolume Bound while it lacked
	// AnnotationClaimed. That proves that it has had a claim in this cluster.
	claimed bool
}

// deletionStep is how far the deletion of a PersistentVolume and its volume has come.
type deletionStep uint8

const (
	nothingDeleted deletionStep = iota
	volumeDeleted               // the provisioner has deleted the volume
	pvDeleted                   // the API server has accepted the deletion of the PersistentVolume too
)

func (ctrl *ProvisionController) setDeleted(uid types.UID, step deletionStep) {
	ctrl.volumeRecords.update(uid, func(r *volumeRecord) { r.deleted = step })
}

// table is a map for concurrent use that stores no zero values.
type table[K, V comparable] struct {
	mu   sync.Mutex
	rows map[K]V
}

func (t *table[K, V]) get(key K) V {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows[key]
}

// update changes a row under the lock.
func (t *table[K, V]) update(key K, change func(*V)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	row := t.rows[key]
	change(&row)

	var zero V
	switch {
	case row == zero:
		delete(t.rows, key)
	case t.rows == nil:
		t.rows = map[K]V{key: row}
	default:
		t.rows[key] = row
	}
}

func (t *table[K, V]) delete(key K) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.rows, key)
}

// all iterates over the rows under the lock.
func (t *table[K, V]) all(yield func(K, V) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.All(t.rows)(yield)
}

// PendingState is the state of a volume without a PersistentVolume.
type PendingState string

// States of a volume without a PersistentVolume.
const (
	// PendingBackground means that the volume may exist, now or later.
	PendingBackground PendingState = "Background"
	// PendingUnsaved means that the volume exists.
	PendingUnsaved PendingState = "Unsaved"
)

// Pending is a volume that may exist without a PersistentVolume. Its claim may have been deleted.
type Pending struct {
	// Claim is NAMESPACE/NAME.
	Claim            string       `json:"claim"`
	UID              types.UID    `json:"uid"`
	PersistentVolume string       `json:"persistentVolume"`
	State            PendingState `json:"state"`
	// Since is when this process started or resumed the operation.
	Since time.Time `json:"since"`
	// Failures counts the failures since then. LastFailure may be truncated.
	Failures      int       `json:"failures"`
	LastFailure   string    `json:"lastFailure,omitempty"`
	LastFailureAt time.Time `json:"lastFailureAt,omitzero"`
}

// Pending lists the volumes that may exist without a PersistentVolume, oldest first.
func (ctrl *ProvisionController) Pending() []Pending {
	list := []Pending{}
	for uid, r := range ctrl.claimRecords.all {
		if r.phase == idle {
			continue
		}

		state := PendingBackground
		if r.phase == unsaved {
			state = PendingUnsaved
		}
		list = append(list, Pending{
			Claim: r.claim.Namespace + "/" + r.claim.Name, UID: uid, PersistentVolume: ctrl.pvName(r.claim), State: state,
			Since: r.since, Failures: r.errorCount, LastFailure: r.lastError, LastFailureAt: r.lastErrorAt,
		})
	}

	slices.SortFunc(list, func(a, b Pending) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Claim, b.Claim), cmp.Compare(a.UID, b.UID))
	})
	return list
}
