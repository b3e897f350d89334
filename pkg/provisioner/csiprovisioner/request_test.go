package csiprovisioner

import (
	"errors"
	"maps"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// A read serves the claims that were queued before it started, if it found their class.
func TestReadsOfAClassAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := class(nil, func(c *storagev1.StorageClass) { c.UID = "old" })
		f := newFixture(t, nil, old)
		classes, reads := f.client.StorageV1().StorageClasses(), 0
		check := func(what string, c *storagev1.StorageClass, since time.Time, wantRead bool, refusal string) {
			t.Helper()
			err := f.p.checkClassIsCurrent(t.Context(), c, since)
			if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
				t.Errorf("%s: %v, want %q", what, err, refusal)
			}
			before := reads
			reads = 0
			for _, a := range f.client.Actions() {
				if a.Matches("get", "storageclasses") {
					reads++
				}
			}
			if got := reads > before; got != wantRead {
				t.Errorf("%s: read is %v, want %v", what, got, wantRead)
			}
		}
		start := time.Now()
		time.Sleep(time.Second)
		check("the first", old, start, true, "")
		check("another of the burst", old, start.Add(time.Second/2), false, "")
		time.Sleep(time.Second)
		check("one that came later", old, time.Now(), true, "")
		check("one that does not say when it came", old, time.Time{}, true, "")

		if err := classes.Delete(t.Context(), old.Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		anew := class(nil, func(c *storagev1.StorageClass) { c.UID = "new" })
		if _, err := classes.Create(t.Context(), anew, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		check("one whose class is newer than the read", anew, start, true, "")
		check("one whose class is older than the read", old, start, true, "was replaced just now")
	})
}

func TestParametersThatTheDriverGets(t *testing.T) {
	all := map[string]string{"fstype": "xfs", "csiProvisionerSecretName": "old", "plain": "1", "csi.storage.k8s.io": "no prefix"}
	stripped := map[string]string{parameterFSType: "ext4"}
	for _, k := range secretKinds {
		stripped[k.name], stripped[k.namespace] = "a", "b"
	}
	both := map[string]string{}
	for _, m := range []map[string]string{all, stripped} {
		maps.Copy(both, m)
	}
	for name, c := range map[string]struct {
		in, want map[string]string
		err      string
	}{
		"none":                             {nil, map[string]string{}, ""},
		"all others are kept":              {all, all, ""},
		"ours are stripped":                {stripped, map[string]string{}, ""},
		"mixed":                            {both, all, ""},
		"an unknown one of ours":           {map[string]string{"csi.storage.k8s.io/fstyp": "x"}, nil, `StorageClass "fast": parameter "csi.storage.k8s.io/fstyp" is not known`},
		"one of the extra metadata":        {map[string]string{csirequest.ParameterClaimName: "x"}, nil, csirequest.ParameterClaimName},
		"the prefix alone":                 {map[string]string{parameterPrefix: ""}, nil, `"csi.storage.k8s.io/" is not known`},
		"of several the first by alphabet": {map[string]string{parameterPrefix + "b": "", parameterPrefix + "a": "", parameterPrefix + "c": ""}, nil, `"csi.storage.k8s.io/a"`},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := driverParameters("fast", c.in)
			if c.err != "" {
				wantRefused(t, err, c.err)
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestFilesystemOfAClass(t *testing.T) {
	for name, c := range map[string]struct {
		parameters map[string]string
		fallback   string
		want, err  string
	}{
		"the current parameter":    {map[string]string{parameterFSType: "xfs"}, "ext4", "xfs", ""},
		"the deprecated one":       {map[string]string{"fstype": "xfs"}, "ext4", "xfs", ""},
		"neither":                  {nil, "ext4", "ext4", ""},
		"neither and no default":   {nil, "", "", ""},
		"named, and empty":         {map[string]string{parameterFSType: ""}, "ext4", "ext4", ""},
		"a name in another casing": {map[string]string{"fsType": "xfs"}, "ext4", "xfs", ""},
		"both":                     {map[string]string{parameterFSType: "xfs", "fstype": "xfs"}, "", "", `parameters ["csi.storage.k8s.io/fstype" "fstype"] name a filesystem each`},
		"two casings":              {map[string]string{"fsType": "xfs", "FSType": "xfs"}, "", "", `parameters ["FSType" "fsType"] name a filesystem each`},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := fsType("fast", c.parameters, c.fallback)
			if c.err != "" {
				wantRefused(t, err, c.err)
			} else if err != nil || got != c.want {
				t.Errorf("%q, %v, want %q", got, err, c.want)
			}
		})
	}
}

func TestExtraMetadataIsAddedWhereItIsAskedFor(t *testing.T) {
	parameters := map[string]string{"a": "b"}
	for _, on := range []bool{false, true} {
		f := newFixture(t, func(c *Config) { c.ExtraCreateMetadata = on })
		f.succeeds(options(claim(), class(parameters)))
		want := map[string]string{"a": "b"}
		if on {
			want[csirequest.ParameterClaimName], want[csirequest.ParameterClaimNamespace], want[csirequest.ParameterVolumeName] = "data", "ns", "pvc-uid-1"
		}
		if diff := cmp.Diff(want, f.driver.created[0].Parameters); diff != "" {
			t.Errorf("with %v (-want +got):\n%s", on, diff)
		}
	}
	if len(parameters) != 1 {
		t.Errorf("the class was changed: %v", parameters)
	}
}

func zone(name string) *csi.Topology {
	return &csi.Topology{Segments: map[string]string{"example.com/zone": name}}
}

func zones(names ...string) *csi.TopologyRequirement {
	r := &csi.TopologyRequirement{}
	for _, n := range names {
		r.Requisite, r.Preferred = append(r.Requisite, zone(n)), append(r.Preferred, zone(n))
	}
	return r
}

func attributesClassOf(driver string) *storagev1.VolumeAttributesClass {
	return &storagev1.VolumeAttributesClass{ObjectMeta: metav1.ObjectMeta{Name: "gold"}, DriverName: driver, Parameters: map[string]string{"iops": "9"}}
}

func gold(c *v1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = new("gold") }

func TestWholeRequestAndVolume(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.ExtraCreateMetadata = true }, attributesClassOf(testDriver), secretOf("sys", "blue", canary))
	f.caps = Capabilities{CreateDelete: true, Topology: true, Modify: true}
	f.topology.answer, f.sources.answer = zones("a", "b"), copyOf("snap")
	f.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{
			VolumeId: "vol-7", CapacityBytes: 2<<30 + 1, ContentSource: req.VolumeContentSource, VolumeContext: map[string]string{"share": "x"},
			AccessibleTopology: []*csi.Topology{zone("a"), {}},
		}}, nil
	}
	sc := class(map[string]string{
		"type": "ssd", parameterFSType: "xfs", provisionerSecret.name: "${pvc.annotations['team/secret']}", provisionerSecret.namespace: "sys",
		nodeStageSecret.name: "stage", nodeStageSecret.namespace: "${pvc.namespace}",
	}, func(c *storagev1.StorageClass) {
		c.MountOptions, c.ReclaimPolicy = []string{"noatime", "ro"}, new(v1.PersistentVolumeReclaimRetain)
		c.AllowedTopologies = []v1.TopologySelectorTerm{{}, {}}
	})
	c := claim(gold, sized("2Gi"), modes(v1.ReadWriteOnce, v1.ReadOnlyMany), func(c *v1.PersistentVolumeClaim) {
		c.Annotations["team/secret"] = "blue"
		c.Spec.VolumeMode = new(v1.PersistentVolumeFilesystem)
	})
	pv := f.succeeds(onNode(options(c, sc), "node-1"))

	mount := &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: "xfs", MountFlags: []string{"noatime", "ro"}}}
	wantRequest := &csi.CreateVolumeRequest{
		Name:          "pvc-uid-1",
		CapacityRange: &csi.CapacityRange{RequiredBytes: 2 << 30},
		VolumeCapabilities: []*csi.VolumeCapability{
			{AccessType: mount, AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER}},
			{AccessType: mount, AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY}},
		},
		Parameters:                map[string]string{"type": "ssd", csirequest.ParameterClaimName: "data", csirequest.ParameterClaimNamespace: "ns", csirequest.ParameterVolumeName: "pvc-uid-1"},
		Secrets:                   map[string]string{"password": canary},
		VolumeContentSource:       copyOf("snap").Content,
		AccessibilityRequirements: zones("a", "b"),
		MutableParameters:         map[string]string{"iops": "9"},
	}
	if diff := cmp.Diff(wantRequest, f.driver.created[0], protocmp.Transform()); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
	wantPV := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pvc-uid-1", Annotations: map[string]string{
			"pv.kubernetes.io/provisioned-by":                            testDriver,
			"volume.kubernetes.io/provisioner-deletion-secret-name":      "blue",
			"volume.kubernetes.io/provisioner-deletion-secret-namespace": "sys",
		}},
		Spec: v1.PersistentVolumeSpec{
			Capacity:                      v1.ResourceList{v1.ResourceStorage: *resource.NewQuantity(2<<30+1, resource.BinarySI)},
			AccessModes:                   []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany},
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimRetain, StorageClassName: "fast", MountOptions: []string{"noatime", "ro"},
			VolumeMode: new(v1.PersistentVolumeFilesystem), VolumeAttributesClassName: new("gold"),
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{
				Driver: testDriver, VolumeHandle: "vol-7", FSType: "xfs",
				VolumeAttributes:   map[string]string{"share": "x", "storage.kubernetes.io/csiProvisionerIdentity": "me"},
				NodeStageSecretRef: &v1.SecretReference{Name: "stage", Namespace: "ns"},
			}},
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
				MatchExpressions: []v1.NodeSelectorRequirement{{Key: "example.com/zone", Operator: v1.NodeSelectorOpIn, Values: []string{"a"}}},
			}}}},
		},
	}
	if diff := cmp.Diff(wantPV, pv); diff != "" {
		t.Errorf("PersistentVolume (-want +got):\n%s", diff)
	}
	if got := strings.Join(f.topology.asked, "; "); got != "data, 2 terms, node node-1" {
		t.Errorf("the topology was asked for %s", got)
	}
}

// Optional fields stay unset, except for the annotations of the deletion secret.
func TestPlainVolume(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.Identity = "" })
	f.topology.answer = zones("a")
	f.driver.respondWith(&csi.Volume{VolumeId: "v", AccessibleTopology: []*csi.Topology{zone("a")}})
	pv := f.succeeds(onNode(options(claim(), class(nil)), "node-1"))
	for _, key := range []string{annotationDeletionSecretName, annotationDeletionSecretNamespace} {
		if value, ok := pv.Annotations[key]; !ok || value != "" {
			t.Errorf("annotation %s is %q, %v; want it there and empty", key, value, ok)
		}
	}
	if _, ok := pv.Annotations[csirequest.AnnotationModifySecretName]; ok {
		t.Error("there is a secret to modify with")
	}
	if _, ok := pv.Spec.CSI.VolumeAttributes[attributeIdentity]; !ok {
		t.Error("the identity is missing")
	}
	if pv.Spec.NodeAffinity != nil || pv.Spec.VolumeAttributesClassName != nil || pv.Spec.VolumeMode != nil || pv.Spec.CSI.ReadOnly || pv.Spec.CSI.NodeStageSecretRef != nil {
		t.Errorf("too much is said: %+v", pv.Spec)
	}
	// The driver did not say how large it is.
	if size := pv.Spec.Capacity[v1.ResourceStorage]; size.Value() != 1<<30 || size.String() != "1Gi" {
		t.Errorf("the capacity is %v", size.String())
	}
	req := f.driver.created[0]
	if req.Secrets != nil || req.AccessibilityRequirements != nil || req.MutableParameters != nil || req.VolumeContentSource != nil || req.CapacityRange.LimitBytes != 0 {
		t.Errorf("too much is asked: %v", req)
	}
}

func TestAccessModesAreOneCapabilityEach(t *testing.T) {
	const (
		single, multi        = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
		singleSingle, writer = csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
		reader               = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	)
	all := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany, v1.ReadWriteMany, v1.ReadWriteOncePod}
	for name, c := range map[string]struct {
		capable bool
		want    []csi.VolumeCapability_AccessMode_Mode
	}{
		"with SINGLE_NODE_MULTI_WRITER": {true, []csi.VolumeCapability_AccessMode_Mode{multi, reader, writer, singleSingle}},
		"without":                       {false, []csi.VolumeCapability_AccessMode_Mode{single, reader, writer, single}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, isBlock := range []bool{false, true} {
				f := newFixture(t, func(c *Config) { c.DefaultFSType = "ext4" })
				f.caps.SingleNodeMultiWriter = c.capable
				changes := []func(*v1.PersistentVolumeClaim){modes(all...)}
				if isBlock {
					changes = append(changes, block)
				}
				pv := f.succeeds(options(claim(changes...), class(nil, func(c *storagev1.StorageClass) { c.MountOptions = []string{"sync"} })))
				var got []csi.VolumeCapability_AccessMode_Mode
				for _, capability := range f.driver.created[0].VolumeCapabilities {
					got = append(got, capability.AccessMode.Mode)
					if mount := capability.GetMount(); (mount == nil) != isBlock || (capability.GetBlock() == nil) == isBlock || !isBlock && (mount.FsType != "ext4" || len(mount.MountFlags) != 1) {
						t.Errorf("block %v: the capability is %v", isBlock, capability)
					}
				}
				if diff := cmp.Diff(c.want, got); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
				if (pv.Spec.CSI.FSType == "") != isBlock || len(pv.Spec.AccessModes) != 4 || len(pv.Spec.MountOptions) != 1 {
					t.Errorf("block %v: PersistentVolume %+v", isBlock, pv.Spec)
				}
			}
		})
	}
}

func TestReadOnlyWhereItCanOnlyBeRead(t *testing.T) {
	for name, c := range map[string]struct {
		on    bool
		modes []v1.PersistentVolumeAccessMode
		want  bool
	}{
		"only read":       {true, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany}, true},
		"switched off":    {false, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany}, false},
		"read or written": {true, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany, v1.ReadWriteOnce}, false},
		"written":         {true, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, false},
	} {
		f := newFixture(t, func(cfg *Config) { cfg.PublishReadOnly = c.on })
		if got := f.succeeds(options(claim(modes(c.modes...)), class(nil))).Spec.CSI.ReadOnly; got != c.want {
			t.Errorf("%s: readOnly is %v", name, got)
		}
	}
}

func TestSizeThatIsAskedFor(t *testing.T) {
	for size, want := range map[string]int64{
		"1": 1, "1Gi": 1 << 30, "1G": 1e9, "1.5": 2, "100m": 1, "1500m": 2, "1023.1Mi": 1072798106, "8Ei": math.MaxInt64, "100Ei": math.MaxInt64,
	} {
		got, err := requestedBytes(claim(sized(size)))
		if err != nil || got != want {
			t.Errorf("%s: %d, %v, want %d", size, got, err, want)
		}
	}
	for _, size := range []string{"0", "-1", "-1Gi", "-100m"} {
		_, err := requestedBytes(claim(sized(size)))
		wantRefused(t, err, "claim ns/data asks for "+size)
	}
	_, err := requestedBytes(claim(func(c *v1.PersistentVolumeClaim) { c.Spec.Resources.Requests = nil }))
	wantRefused(t, err, "asks for no size")
}

func TestRefusedBeforeTheDriver(t *testing.T) {
	const finished, noChange, reschedule = provisioner.ProvisioningFinished, provisioner.ProvisioningNoChange, provisioner.ProvisioningReschedule
	gr := schema.GroupResource{Resource: "volumeattributesclasses"}
	for name, c := range map[string]struct {
		fixture    func(*fixture)
		claim      []func(*v1.PersistentVolumeClaim)
		class      map[string]string
		state      provisioner.ProvisioningState
		text       string
		infeasible bool // it is retried after the maximum backoff
	}{
		"no CREATE_DELETE_VOLUME": {fixture: func(f *fixture) { f.caps.CreateDelete = false }, state: finished, text: "does not have CREATE_DELETE_VOLUME", infeasible: true},
		"a selector": {claim: []func(*v1.PersistentVolumeClaim){func(c *v1.PersistentVolumeClaim) { c.Spec.Selector = &metav1.LabelSelector{} }},
			state: finished, text: "claim Selector is not supported", infeasible: true},
		"a size of nothing":      {claim: []func(*v1.PersistentVolumeClaim){sized("0")}, state: finished, text: "asks for 0", infeasible: true},
		"no access mode":         {claim: []func(*v1.PersistentVolumeClaim){modes()}, state: finished, text: "claim ns/data has no access mode", infeasible: true},
		"an unknown access mode": {claim: []func(*v1.PersistentVolumeClaim){modes("ReadSometimes")}, state: finished, text: `access mode "ReadSometimes" is not known`, infeasible: true},
		"an unknown parameter":   {class: map[string]string{parameterPrefix + "x": ""}, state: finished, text: "is not known", infeasible: true},
		"two filesystems":        {class: map[string]string{parameterFSType: "", "fstype": ""}, state: finished, text: "name a filesystem each", infeasible: true},
		"half a secret":          {class: map[string]string{nodeExpandSecret.name: "x"}, state: finished, text: "the node expand secret needs both", infeasible: true},
		"no MODIFY_VOLUME":       {claim: []func(*v1.PersistentVolumeClaim){gold}, state: finished, text: "does not have MODIFY_VOLUME", infeasible: true},
		"an attributes class that is missing": {fixture: func(f *fixture) { f.caps.Modify = true }, claim: []func(*v1.PersistentVolumeClaim){gold},
			state: noChange, text: `VolumeAttributesClass "gold" of claim ns/data does not exist`},
		"an attributes class of another driver": {fixture: func(f *fixture) {
			f.caps.Modify = true
			f.client.Add(attributesClassOf("other.example.com"))
		}, claim: []func(*v1.PersistentVolumeClaim){gold}, state: finished, text: `is for driver "other.example.com"`, infeasible: true},
		"an attributes class that may not be read": {fixture: func(f *fixture) {
			f.caps.Modify = true
			f.client.PrependReactor("get", "volumeattributesclasses", func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, nil, apierrors.NewForbidden(gr, "gold", errors.New("no"))
			})
		}, claim: []func(*v1.PersistentVolumeClaim){gold}, state: noChange, text: "allow get of volumeattributesclasses"},
		"a source that will not do":  {fixture: func(f *fixture) { f.sources.err = &source.Refused{What: "it is too small", Do: "ask for more"} }, state: finished, text: "it is too small; ask for more", infeasible: true},
		"a source that is not ready": {fixture: func(f *fixture) { f.sources.err = errors.New("it is not ready yet") }, state: noChange, text: "not ready yet"},
		"a node that is gone":        {fixture: func(f *fixture) { f.caps.Topology, f.topology.err = true, topology.ErrNodeGone }, state: reschedule, text: "the selected node is gone"},
		"a node without labels":      {fixture: func(f *fixture) { f.caps.Topology, f.topology.err = true, errors.New("node n lacks labels") }, state: noChange, text: "choosing the volume's topology: node n lacks labels"},
		"a source that cannot be kept": {fixture: func(f *fixture) {
			f.sources.answer, f.protection.err = copyOf("snap"), errors.New("it is being deleted")
		},
			state: noChange, text: "it is being deleted"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, nil)
			if c.fixture != nil {
				c.fixture(f)
			}
			err := f.fails(onNode(options(claim(c.claim...), class(c.class)), "n"), c.state, c.text)
			var late provisioner.Infeasible
			if got := errors.As(err, &late) && late.Infeasible(); got != c.infeasible {
				t.Errorf("it is tried again late: %v", got)
			}
			f.wantCalls(0, 0)
			if len(f.journal.ever) > 0 {
				t.Error("the journal was written")
			}
			if protected, released := f.protection.counts(); protected != released {
				t.Errorf("%d sources held and %d released", protected, released)
			}
		})
	}
}

func TestClassThatIsGone(t *testing.T) {
	newFixture(t, nil).fails(options(claim(), nil), provisioner.ProvisioningNoChange, "the StorageClass of claim ns/data does not exist: create it")
}

func TestClassThatIsAnotherDriversByNow(t *testing.T) {
	f := newFixture(t, nil)
	f.fails(options(claim(), class(map[string]string{"pool": "of the other"}, of("other.example.com"))), provisioner.ProvisioningNoChange,
		"is of other.example.com, and claim ns/data still names csi.example.com as its provisioner")
	f.wantCalls(0, 0)
}

func TestPopulatorsClaim(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.err = &source.Foreign{Group: "pop.example.com", Kind: "Bucket", Namespace: "ns", Name: "b"}
	_, state, err := f.provision(options(claim(), class(nil)))
	var ignored *provisioner.IgnoredError
	if !errors.As(err, &ignored) || state != provisioner.ProvisioningFinished || !strings.Contains(ignored.Reason, "Bucket ns/b") {
		t.Errorf("state %s, %v", state, err)
	}
	if event := <-f.events.Events; event != "Normal Provisioning Assuming an external populator will provision the volume" {
		t.Errorf("the event is %q", event)
	}
	f.wantCalls(0, 0)
	f.wantJournal()
}

func TestFilesystemTypeReachesTheDriverAsWritten(t *testing.T) {
	for _, key := range []string{parameterFSType, "fsType"} {
		f := newFixture(t, nil)
		f.succeeds(options(claim(), class(map[string]string{key: "ext4 "})))
		if got := f.driver.created[0].VolumeCapabilities[0].GetMount().GetFsType(); got != "ext4 " {
			t.Errorf("%s: the driver got %q", key, got)
		}
	}
}

// The claim may be waiting for a restored PersistentVolume, so the error mentions that first.
func TestClaimWithASelectorIsRefused(t *testing.T) {
	f := newFixture(t, nil)
	err := f.fails(options(claim(func(c *v1.PersistentVolumeClaim) { c.Spec.Selector = &metav1.LabelSelector{} }), class(nil)),
		provisioner.ProvisioningFinished, "waits for an existing PersistentVolume")
	if !strings.Contains(err.Error(), "If none is to come") {
		t.Errorf("%v", err)
	}
}
