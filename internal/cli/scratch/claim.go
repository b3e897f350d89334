package scratch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	volumehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// provisionGrace lets a volume that is being created appear, which a class with Retain would otherwise keep.
const provisionGrace = 30 * time.Second

// keptAnnotation marks a scratch volume that was not empty.
const keptAnnotation = "scratch.ha-sidecar.io/not-empty"

var errExists = errors.New("it still exists")

// Claim is a scratch claim, which may not exist yet, or no longer. Its name is new in each run.
type Claim struct {
	Client          kubernetes.Interface
	Namespace, Name string
}

// directoryParameters are those by which the drivers of shares let a class choose a volume's directory, in lower case.
var directoryParameters = []string{"subdir", "pathpattern", "subpathpattern", "sharename", "foldername", "containername"}

// ownName matches the placeholders for the name of a claim or of its volume.
var ownName = regexp.MustCompile(`(?i)\bpvc?\.(metadata\.)?name\b`)

// CheckOwnDirectory fails if a new claim could get a directory that has the data of other claims. The deletion of the
// scratch volume would delete those (ADR 27).
func CheckOwnDirectory(class *storagev1.StorageClass) error {
	var chosen []string
	for key, value := range class.Parameters {
		if !slices.Contains(directoryParameters, strings.ToLower(key)) || value == "" {
			continue
		}
		if ownName.MatchString(value) {
			return nil
		}
		chosen = append(chosen, key)
	}

	if len(chosen) > 0 {
		return fmt.Errorf("the parameter %s of StorageClass %s could give the scratch claim the directory of other claims, which its cleanup would delete; use a copy of the class without that parameter", slices.Min(chosen), class.Name)
	}
	return nil
}

// CheckNoFreeVolume fails if Kubernetes could bind a new claim to a volume that exists.
func CheckNoFreeVolume(ctx context.Context, client kubernetes.Interface, class string, size resource.Quantity) error {
	all, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing PersistentVolumes: %w", err)
	}

	for _, pv := range all.Items {
		fits := volumehelpers.GetPersistentVolumeClass(&pv) == class && pv.Spec.Capacity.Storage().Cmp(size) >= 0
		if fits && pv.Spec.ClaimRef == nil {
			return fmt.Errorf("the scratch claim could be bound to PersistentVolume %s; test a copy of the class under another name, whose result counts for both", pv.Name)
		}
	}
	return nil
}

// FindVolume returns the volume that was provisioned for the claim, or nil. It fails if the claim has got another.
func (c Claim) FindVolume(ctx context.Context) (*v1.PersistentVolume, error) {
	all, err := c.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing PersistentVolumes: %w", err)
	}

	for _, pv := range all.Items {
		if ref := ptr.Deref(pv.Spec.ClaimRef, v1.ObjectReference{}); ref.Namespace != c.Namespace || ref.Name != c.Name {
			continue
		}
		if !wasProvisionedForItsClaim(&pv) {
			return nil, fmt.Errorf("PersistentVolume %s was not made for the test, but is bound to its claim %s/%s; set the volume's reclaim policy to Retain, delete the claim, and remove the volume's claimRef",
				pv.Name, c.Namespace, c.Name)
		}
		return &pv, nil
	}
	return nil, nil
}

// wasProvisionedForItsClaim relies on the annotation that Kubernetes sets when it chooses a volume that exists.
func wasProvisionedForItsClaim(pv *v1.PersistentVolume) bool {
	return metav1.HasAnnotation(pv.ObjectMeta, volumehelpers.AnnDynamicallyProvisioned) && !metav1.HasAnnotation(pv.ObjectMeta, volumehelpers.AnnBoundByController)
}

// KeepVolume makes sure that no cleanup deletes the claim's volume, on which data of others was found. It returns its name.
func (c Claim) KeepVolume(ctx context.Context) (string, error) {
	pv, err := c.FindVolume(ctx)
	if pv == nil {
		return "", cmp.Or(err, errors.New("the claim has no volume"))
	}

	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"true"}},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`, keptAnnotation)
	if _, err := c.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return "", fmt.Errorf("setting the reclaim policy of PersistentVolume %s: %w", pv.Name, err)
	}
	return pv.Name, nil
}

// Remove deletes the claim, and waits until the driver has deleted its volume, unless that is to be kept.
func (c Claim) Remove(ctx context.Context, progress statuscmd.Progress) error {
	claims := c.Client.CoreV1().PersistentVolumeClaims(c.Namespace)
	volumes := c.Client.CoreV1().PersistentVolumes()

	err := wait.PollUntilContextTimeout(ctx, statuscmd.PollInterval, min(provisionGrace, progress.Timeout), true, func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, c.Name, metav1.GetOptions{})
		return err != nil || claim.Spec.VolumeName != "", nil //nolint:nilerr // there is nothing to wait for
	})
	if err != nil {
		progress.Step("Claim %s has got no volume; if one appears and the class retains it, delete it yourself", c.Name)
	}

	// A class with Retain would keep the scratch volume.
	pv, err := c.FindVolume(ctx)
	if err != nil {
		return err
	}
	isKept := pv != nil && metav1.HasAnnotation(pv.ObjectMeta, keptAnnotation)
	if pv != nil && !isKept && pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete {
		patch := fmt.Appendf(nil, `{"metadata":{"uid":%q},"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`, pv.UID)
		if _, err := volumes.Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("setting the reclaim policy of PersistentVolume %s: %w", pv.Name, err)
		}
	}

	err = progress.Await(ctx, "claim "+c.Name+" to be deleted", func() error { return Gone(claims.Delete(ctx, c.Name, metav1.DeleteOptions{})) })
	if err != nil || pv == nil || isKept {
		return err
	}
	return progress.Await(ctx, "the driver to delete PersistentVolume "+pv.Name, func() error {
		_, err := volumes.Get(ctx, pv.Name, metav1.GetOptions{})
		return Gone(err)
	})
}

// Gone turns the error of a request for an object into that of a wait for its end.
func Gone(err error) error {
	switch {
	case err == nil:
		return errExists
	case apierrors.IsNotFound(err):
		return nil
	}
	return err
}

// LastWarnings explains a wait with the last warning of the claim, and of a pod, if the user may read events.
func (c Claim) LastWarnings(ctx context.Context, pod string) (text string) {
	for _, name := range []string{pod, c.Name} {
		events, err := c.Client.CoreV1().Events(c.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.name=" + name})
		if err == nil && len(events.Items) > 0 {
			text += "; " + slices.MaxFunc(events.Items, func(a, b v1.Event) int { return seenAt(a).Compare(seenAt(b)) }).Message
		}
	}
	return text
}

// seenAt reads both forms in which an event has its time.
func seenAt(event v1.Event) time.Time { return cmp.Or(event.LastTimestamp.Time, event.EventTime.Time) }
