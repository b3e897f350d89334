package kube

import v1 "k8s.io/api/core/v1"

// Binding is what the claimRef of a PersistentVolume says about a claim. A user can put any volume's name into a claim,
// also another user's, so only the claimRef shows whose volume it is.
type Binding int

const (
	// Unclaimed means that the volume has no claimRef.
	Unclaimed Binding = iota
	// ToOtherClaim means that it names another claim. No kubelet mounts the volume for this one.
	ToOtherClaim
	// ToEarlierClaim means that it has this claim's name, and the UID of one that was deleted.
	ToEarlierClaim
	// ByNameOnly means that it has this claim's name and no UID, as a volume has that a user has reserved.
	ByNameOnly
	// ToThisClaim means that it has this claim's name and UID.
	ToThisClaim
)

// BindingOf compares a volume's claimRef with a claim.
func BindingOf(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim) Binding {
	switch ref := pv.Spec.ClaimRef; {
	case ref == nil:
		return Unclaimed
	case ref.Namespace != claim.Namespace || ref.Name != claim.Name:
		return ToOtherClaim
	case ref.UID == claim.UID:
		return ToThisClaim
	case ref.UID == "":
		return ByNameOnly
	}
	return ToEarlierClaim
}
