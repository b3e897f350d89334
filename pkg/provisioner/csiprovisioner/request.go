package csiprovisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/waiting"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// attributeIdentity is external-provisioner's volume attribute for Config.Identity.
const attributeIdentity = "storage.kubernetes.io/csiProvisionerIdentity"

// buildIntent builds the intent for a claim from the current objects. It only reads. previous is
// the claim's existing intent, or nil.
func (p *Provisioner) buildIntent(ctx context.Context, previous *intent, options provisioner.VolumeOptions) (*intent, error) {
	claim := options.PVC
	caps := p.cfg.Capabilities()
	switch {
	case !caps.CreateDelete:
		return nil, refusef("driver %s does not have CREATE_DELETE_VOLUME: name a StorageClass of another driver in a new claim", p.cfg.DriverName)
	case options.StorageClass == nil:
		return nil, fmt.Errorf("the StorageClass of claim %s/%s does not exist: create it", claim.Namespace, claim.Name)
	case options.StorageClass.Provisioner != p.cfg.DriverName && !slices.Contains(p.AdditionalNames(), options.StorageClass.Provisioner):
		// The class was replaced, and the claim's annotation is about to be updated.
		return nil, waiting.Errorf("StorageClass %q is of %s, and claim %s/%s still names %s as its provisioner: kube-controller-manager corrects that", options.StorageClass.Name, options.StorageClass.Provisioner, claim.Namespace, claim.Name, provisioner.StorageProvisioner(claim))
	case claim.Spec.Selector != nil:
		return nil, refusef("claim %s/%s waits for an existing PersistentVolume with the labels of its spec.selector, and none is made for it: claim Selector is not supported. If none is to come, remove spec.selector, in a new claim", claim.Namespace, claim.Name)
	}

	if err := p.checkClassIsCurrent(ctx, options.StorageClass, options.Since); err != nil {
		return nil, err
	}
	class, migrated, err := p.migration.class(ctx, options.StorageClass)
	if err != nil {
		return nil, err
	}

	size, err := requestedBytes(claim)
	if err != nil {
		return nil, err
	}
	in := &intent{
		Claim: v1.ObjectReference{
			Kind: "PersistentVolumeClaim", APIVersion: "v1",
			Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID, ResourceVersion: claim.ResourceVersion,
		},
		class:    fmt.Sprint(options.StorageClass.UID, options.StorageClass.AllowedTopologies),
		Migrated: migrated, Topology: caps.Topology, SelectedNode: options.SelectedNode,
		Request: &csi.CreateVolumeRequest{Name: options.PVName, CapacityRange: &csi.CapacityRange{RequiredBytes: size}},
	}
	if err := p.applyClass(in, previous, class, options, caps); err != nil {
		return nil, err
	}

	if name := ptr.Deref(claim.Spec.VolumeAttributesClassName, ""); name != "" {
		in.Volume.Spec.VolumeAttributesClassName = &name
		in.Request.MutableParameters, err = p.mutableParameters(ctx, claim, name)
		if err != nil {
			return nil, err
		}
	}

	src, err := p.resolveSource(ctx, previous, options)
	if err != nil {
		return nil, err
	}
	if src != nil {
		in.Request.VolumeContentSource = src.Content
		in.Source = &src.Ref
		in.sourceWarning = src.Warning
	}

	if in.Topology {
		in.Request.AccessibilityRequirements, err = p.cfg.Topology.Requirements(claim.Name, class.AllowedTopologies, options.SelectedNode)
		// An autoscaler may remove the selected node during a slow restore. Its zone usually has other
		// nodes, so keep waiting for the volume that was requested.
		if errors.Is(err, topology.ErrNodeGone) && previous.isUnansweredFor(options.SelectedNode) {
			in.Request.AccessibilityRequirements = previous.Request.GetAccessibilityRequirements()
			err = nil
		}
		if err != nil {
			return nil, fmt.Errorf("choosing the volume's topology: %w", err)
		}
	}

	return in, nil
}

// applyClass fills in the parameters, the PersistentVolume, the secrets and the volume
// capabilities. class is the CSI form of options.StorageClass.
func (p *Provisioner) applyClass(in, previous *intent, class *storagev1.StorageClass, options provisioner.VolumeOptions, caps Capabilities) error {
	claim := options.PVC
	parameters, err := driverParameters(class.Name, class.Parameters)
	if err != nil {
		return err
	}
	fs, err := fsType(class.Name, class.Parameters, p.cfg.DefaultFSType)
	if err != nil {
		return err
	}

	// A call that lacked the names is repeated as it was until the driver answers, or its volume would not be found.
	repeats := !p.cfg.ExtraCreateMetadata && previous.isUnansweredWith(parameters)
	if p.sendsNames(parameters) && !repeats {
		addNames(parameters, claim, options.PVName)
	}
	in.Request.Parameters = parameters

	readOnly := len(claim.Spec.AccessModes) == 1 && claim.Spec.AccessModes[0] == v1.ReadOnlyMany
	src := &v1.CSIPersistentVolumeSource{
		Driver: p.cfg.DriverName, ReadOnly: p.cfg.PublishReadOnly && readOnly,
		VolumeAttributes: map[string]string{attributeIdentity: p.cfg.Identity},
	}
	if ptr.Deref(claim.Spec.VolumeMode, "") != v1.PersistentVolumeBlock {
		src.FSType = fs
	}

	in.Volume = &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: options.PVName, Annotations: map[string]string{
			provisioner.AnnotationProvisionedBy: options.StorageClass.Provisioner,
		}},
		Spec: v1.PersistentVolumeSpec{
			AccessModes: claim.Spec.AccessModes, MountOptions: class.MountOptions, VolumeMode: claim.Spec.VolumeMode,
			PersistentVolumeReclaimPolicy: options.PersistentVolumeReclaimPolicy, StorageClassName: options.StorageClass.Name,
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: src},
		},
	}

	if err := setSecretRefs(in, claim, class, options.PVName); err != nil {
		return err
	}

	in.Request.VolumeCapabilities, err = volumeCapabilities(claim, fs, class.MountOptions, caps.SingleNodeMultiWriter)
	return err
}

// requestedBytes returns the size that a claim requests.
func requestedBytes(claim *v1.PersistentVolumeClaim) (int64, error) {
	size, ok := claim.Spec.Resources.Requests[v1.ResourceStorage]
	if !ok {
		return 0, refusef("claim %s/%s asks for no size: set spec.resources.requests.storage", claim.Namespace, claim.Name)
	}

	// Value rounds a fraction of a byte up.
	bytes := size.Value()
	if bytes <= 0 {
		return 0, refusef("claim %s/%s asks for %s, which is not a positive size: set spec.resources.requests.storage", claim.Namespace, claim.Name, size.String())
	}
	return bytes, nil
}

// volumeCapabilities returns one capability for each access mode of a claim.
func volumeCapabilities(claim *v1.PersistentVolumeClaim, fsType string, mountFlags []string, singleNodeMultiWriter bool) ([]*csi.VolumeCapability, error) {
	if len(claim.Spec.AccessModes) == 0 {
		return nil, refusef("claim %s/%s has no access mode: name one in spec.accessModes", claim.Namespace, claim.Name)
	}

	capabilities := make([]*csi.VolumeCapability, 0, len(claim.Spec.AccessModes))
	for _, mode := range claim.Spec.AccessModes {
		access := csirequest.Access{Modes: []v1.PersistentVolumeAccessMode{mode}, VolumeMode: claim.Spec.VolumeMode, FSType: fsType, MountFlags: mountFlags}
		capability, err := access.Capability(singleNodeMultiWriter)
		if err != nil {
			return nil, refusef("claim %s/%s: access mode %q is not known: %v; correct spec.accessModes in a new claim", claim.Namespace, claim.Name, mode, err)
		}
		capabilities = append(capabilities, capability)
	}
	return capabilities, nil
}

// mutableParameters reads the claim's VolumeAttributesClass from the API server.
func (p *Provisioner) mutableParameters(ctx context.Context, claim *v1.PersistentVolumeClaim, name string) (map[string]string, error) {
	switch caps := p.cfg.Capabilities(); {
	case caps.NoAttributes:
		// The name cannot be ignored: Kubernetes binds the claim only to a volume of that class.
		return nil, refusef("claim %s/%s names VolumeAttributesClass %q, and --feature-gates=VolumeAttributesClass=false: enable the feature gate, or recreate the claim without spec.volumeAttributesClassName", claim.Namespace, claim.Name, name)
	case !caps.Modify:
		return nil, refusef("claim %s/%s names VolumeAttributesClass %q, and driver %s does not have MODIFY_VOLUME: recreate the claim without spec.volumeAttributesClassName", claim.Namespace, claim.Name, name, p.cfg.DriverName)
	}

	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	class, err := p.attributesClass(ctx, name)
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("VolumeAttributesClass %q of claim %s/%s does not exist, or the API server serves neither storage.k8s.io/v1 nor v1beta1 of it: create it", name, claim.Namespace, claim.Name)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("reading VolumeAttributesClass %q: %w; allow get of volumeattributesclasses", name, err)
	case err != nil:
		return nil, fmt.Errorf("reading VolumeAttributesClass %q: %w", name, err)
	case class.DriverName != p.cfg.DriverName:
		return nil, refusef("VolumeAttributesClass %q is for driver %q, not %s: name another in a new claim", name, class.DriverName, p.cfg.DriverName)
	}
	return class.Parameters, nil
}

// attributesClass reads a VolumeAttributesClass. Kubernetes serves v1 from 1.34 on, and v1beta1 from
// 1.31 on. A version that is not served answers NotFound, like a missing object.
func (p *Provisioner) attributesClass(ctx context.Context, name string) (*storagev1.VolumeAttributesClass, error) {
	class, err := p.cfg.Client.StorageV1().VolumeAttributesClasses().Get(ctx, name, metav1.GetOptions{})
	if !apierrors.IsNotFound(err) {
		return class, err
	}

	beta, err := p.cfg.Client.StorageV1beta1().VolumeAttributesClasses().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	return &storagev1.VolumeAttributesClass{ObjectMeta: beta.ObjectMeta, DriverName: beta.DriverName, Parameters: beta.Parameters}, nil
}

// Class parameters that the sidecar interprets. As in external-provisioner, those with the prefix
// are not passed to the driver, but the deprecated ones are.
const (
	parameterPrefix  = csirequest.ParameterPrefix
	parameterFSType  = parameterPrefix + "fstype"
	deprecatedFSType = "fstype"
)

// driverParameters returns the class parameters that are passed to the driver.
func driverParameters(class string, parameters map[string]string) (map[string]string, error) {
	kept := make(map[string]string, len(parameters))
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		switch {
		case !strings.HasPrefix(key, parameterPrefix):
			kept[key] = parameters[key]
		case key != parameterFSType && !isSecretParameter(key):
			return nil, refuseClassf(class, "parameter %q is not known: the prefix %q is reserved; remove it or correct it", key, parameterPrefix)
		}
	}
	return kept, nil
}

func isSecretParameter(key string) bool {
	return slices.ContainsFunc(secretKinds, func(k secretKind) bool { return key == k.name || key == k.namespace })
}

// fsType returns the filesystem of a class, or else fallback. The deprecated parameter is
// case-insensitive, because fsType is a common spelling.
func fsType(class string, parameters map[string]string, fallback string) (string, error) {
	var named []string
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		if key == parameterFSType || strings.EqualFold(key, deprecatedFSType) {
			named = append(named, key)
		}
	}

	if len(named) > 1 {
		return "", refuseClassf(class, "the parameters %q name a filesystem each: keep only %q", named, parameterFSType)
	}
	if len(named) == 1 {
		return cmp.Or(parameters[named[0]], fallback), nil
	}
	return fallback, nil
}

// classRead is the UID that a class had at the API server, and when the read started.
type classRead struct {
	uid   types.UID
	start time.Time
}

// checkClassIsCurrent fails if the cached class was replaced before the claim was queued, because the
// volume would keep the old parameters forever. Any read of the class that started after since is
// recent enough. Without permission to read the class, it trusts the cache.
func (p *Provisioner) checkClassIsCurrent(ctx context.Context, class *storagev1.StorageClass, since time.Time) error {
	if since.IsZero() {
		since = p.cfg.Clock.Now()
	}

	stored, _ := p.lastClassRead.Load(class.Name)
	if last, _ := stored.(classRead); last.uid == class.UID && last.start.After(since) {
		return nil
	}

	seen, err := p.readClass(ctx, class.Name)
	if seen.start.Before(since) {
		seen, err = p.readClass(ctx, class.Name) // the first call joined a read that was already in flight
	}

	switch {
	case apierrors.IsForbidden(err):
		return nil
	case err != nil:
		return fmt.Errorf("reading StorageClass %q: %w", class.Name, err)
	case seen.uid != class.UID:
		return waiting.Errorf("StorageClass %q was replaced just now; will retry with the new one", class.Name)
	}
	return nil
}

// readClass reads a class from the API server, or joins a read that is in flight.
func (p *Provisioner) readClass(ctx context.Context, name string) (classRead, error) {
	seen, err, _ := p.classReads.Do(name, func() (any, error) {
		ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
		defer cancel()

		start := p.cfg.Clock.Now()
		live, err := p.cfg.Client.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return classRead{start: start}, err
		}

		read := classRead{uid: live.UID, start: start}
		p.lastClassRead.Store(name, read)
		return read, nil
	})
	return seen.(classRead), err
}
