package source

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
)

// scene is the input of Resolve, which each case modifies.
type scene struct {
	claim   *v1.PersistentVolumeClaim
	snap    *snapshotv1.VolumeSnapshot
	content *snapshotv1.VolumeSnapshotContent
	src     *v1.PersistentVolumeClaim
	pv      *v1.PersistentVolume
	cfg     Config
	driver  string
	fault   func(method, resource string) error
}

// The outcomes of Resolve other than a handle.
const (
	nothing    = "nothing"
	refused    = "refused"
	notYet     = "not yet"
	populators = "foreign"
)

type resolveCase struct {
	name   string
	change func(s *scene)
	// want is an outcome or a handle.
	want string
	// wantErr must be in the error.
	wantErr string
}

func newScene(claim *v1.PersistentVolumeClaim) *scene {
	yes := func() bool { return true }
	return &scene{
		claim: claim, snap: snapshot(), content: content(), src: sourceClaim(), pv: sourceVolume(),
		cfg: Config{CanSnapshot: yes, CanClone: yes}, driver: testDriver,
	}
}

func (s *scene) resolve(t *testing.T) (*Source, error) {
	t.Helper()
	f := newFixture()
	for _, obj := range []runtime.Object{s.snap, s.content, s.src, s.pv} {
		if !reflect.ValueOf(obj).IsNil() {
			f.api.Add(obj)
		}
	}
	f.fault(s.fault)
	s.cfg.Dynamic = f.dynamic
	r := must(New(s.cfg))
	before := s.claim.DeepCopy()
	got, err := r.Resolve(context.Background(), s.claim, s.driver)
	if !equality.Semantic.DeepEqual(before, s.claim) {
		t.Error("Resolve changed the claim")
	}
	if n := f.count("PUT volumesnapshots") + f.count("PUT persistentvolumeclaims"); n > 0 {
		t.Errorf("Resolve wrote %d times", n)
	}
	return got, err
}

func runCases(t *testing.T, claim func(string) *v1.PersistentVolumeClaim, cases []resolveCase) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newScene(claim("new"))
			if c.change != nil {
				c.change(s)
			}
			got, err := s.resolve(t)
			if v := outcomeOf(got, err); v != c.want {
				t.Errorf("got %s (%v), want %s", v, err, c.want)
			}
			if err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr)) {
				t.Errorf("the error %q should contain %q", err, c.wantErr)
			}
		})
	}
}

func outcomeOf(got *Source, err error) string {
	var f *Foreign
	var r *Refused
	switch {
	case errors.As(err, &f):
		return populators
	case errors.As(err, &r):
		return refused
	case err != nil:
		return notYet
	case got == nil:
		return nothing
	case got.Content.GetSnapshot() != nil:
		return got.Content.GetSnapshot().SnapshotId
	default:
		return got.Content.GetVolume().GetVolumeId()
	}
}

func TestResolveWithoutCSISource(t *testing.T) {
	runCases(t, pending, []resolveCase{
		{name: "no data source", want: nothing},
		{name: "no data source, and a driver that can copy nothing", want: nothing, change: func(s *scene) {
			s.cfg.CanClone, s.cfg.CanSnapshot = no, no
		}},
		{name: "a kind of a populator", want: populators, wantErr: "populator", change: func(s *scene) {
			s.claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b"}
		}},
		{name: "a kind of a populator in dataSource too", want: populators, wantErr: "example.com", change: func(s *scene) {
			s.claim.Spec.DataSource = &v1.TypedLocalObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b"}
			s.claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b"}
		}},
		{name: "a populator's source in another namespace", want: populators, wantErr: "elsewhere/b", change: func(s *scene) {
			s.claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b", Namespace: new("elsewhere")}
		}},
		{name: "a VolumeSnapshot of another API group", want: populators, wantErr: "snapshots.example.com", change: func(s *scene) {
			of(s.claim, Snapshot, "snap").Spec.DataSource.APIGroup = new("snapshots.example.com")
		}},
		{name: "a VolumeSnapshot without API group", want: populators, wantErr: "populator", change: func(s *scene) {
			of(s.claim, Snapshot, "snap").Spec.DataSource.APIGroup = nil
		}},
		{name: "another kind of the snapshots' API group", want: populators, wantErr: "VolumeGroupSnapshot", change: func(s *scene) {
			of(s.claim, Snapshot, "snap").Spec.DataSource.Kind = "VolumeGroupSnapshot"
		}},
		{name: "a PersistentVolumeClaim of another API group", want: populators, wantErr: "example.com", change: func(s *scene) {
			of(s.claim, Claim, "src").Spec.DataSource.APIGroup = new("example.com")
		}},
		{name: "a populator needs no driver capability", want: populators, wantErr: "populator", change: func(s *scene) {
			s.cfg.CanClone, s.cfg.CanSnapshot = no, no
			s.claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b"}
		}},
	})
}

func no() bool { return false }

func TestResolveSnapshot(t *testing.T) {
	block := new(v1.PersistentVolumeBlock)
	filesystem := new(v1.PersistentVolumeFilesystem)
	runCases(t, restore, []resolveCase{
		{name: "bound and ready", want: "sid"},
		{name: "only dataSourceRef", want: "sid", change: func(s *scene) { s.claim.Spec.DataSource = nil }},
		{name: "only dataSource", want: "sid", change: func(s *scene) { s.claim.Spec.DataSourceRef = nil }},
		{name: "dataSource goes before dataSourceRef", want: "sid", change: func(s *scene) { s.claim.Spec.DataSourceRef.Name = "other" }},
		{name: "dataSourceRef with the claim's own namespace", want: "sid", change: func(s *scene) {
			s.claim.Spec.DataSource, s.claim.Spec.DataSourceRef.Namespace = nil, new("ns")
		}},
		{name: "dataSourceRef with an empty namespace", want: "sid", change: func(s *scene) {
			s.claim.Spec.DataSource, s.claim.Spec.DataSourceRef.Namespace = nil, new("")
		}},
		{name: "dataSourceRef with another namespace", want: refused, wantErr: "create the claim in namespace elsewhere", change: func(s *scene) {
			s.claim.Spec.DataSource, s.claim.Spec.DataSourceRef.Namespace = nil, new("elsewhere")
		}},
		{name: "driver without CREATE_DELETE_SNAPSHOT", want: refused, wantErr: "CREATE_DELETE_SNAPSHOT", change: func(s *scene) { s.cfg.CanSnapshot = no }},
		{name: "driver without CLONE_VOLUME", want: "sid", change: func(s *scene) { s.cfg.CanClone = no }},
		{name: "no snapshot", want: notYet, wantErr: "VolumeSnapshot ns/snap does not exist", change: func(s *scene) { s.snap = nil }},
		{name: "a snapshot of the name in another namespace", want: notYet, wantErr: "does not exist", change: func(s *scene) { s.snap.Namespace = "elsewhere" }},
		{name: "no content", want: notYet, wantErr: "VolumeSnapshotContent content does not exist", change: func(s *scene) { s.content = nil }},
		{name: "API of snapshots not served (T26)", want: notYet, wantErr: "install the CRDs", change: func(s *scene) { s.fault = noSnapshotAPI }},
		{name: "snapshots may not be read (T26)", want: notYet, wantErr: "grant the sidecar's ServiceAccount get on volumesnapshots.snapshot.storage.k8s.io", change: func(s *scene) {
			s.fault = forbid("GET volumesnapshots")
		}},
		{name: "contents may not be read (T26)", want: notYet, wantErr: "get on volumesnapshotcontents", change: func(s *scene) { s.fault = forbid("GET volumesnapshotcontents") }},
		{name: "API server away while reading the snapshot", want: notYet, wantErr: "reading VolumeSnapshot ns/snap: etcd is away", change: func(s *scene) {
			s.fault = unavailable("GET volumesnapshots")
		}},
		{name: "API server away while reading the content", want: notYet, wantErr: "etcd is away", change: func(s *scene) { s.fault = unavailable("GET volumesnapshotcontents") }},
		{name: "no status", want: notYet, wantErr: "not bound", change: func(s *scene) { s.snap.Status = nil }},
		{name: "not bound", want: notYet, wantErr: "not bound", change: func(s *scene) { s.snap.Status.BoundVolumeSnapshotContentName = nil }},
		{name: "bound to nothing", want: notYet, wantErr: "not bound", change: func(s *scene) { s.snap.Status.BoundVolumeSnapshotContentName = new("") }},
		{name: "bound to another content", want: notYet, wantErr: "VolumeSnapshotContent other does not exist", change: func(s *scene) {
			s.snap.Status.BoundVolumeSnapshotContentName = new("other")
		}},
		{name: "not ready", want: notYet, wantErr: "not ready", change: func(s *scene) { s.snap.Status.ReadyToUse = new(false) }},
		{name: "readiness not known", want: notYet, wantErr: "not ready", change: func(s *scene) { s.snap.Status.ReadyToUse = nil }},
		{name: "content without status", want: notYet, wantErr: "no status.snapshotHandle", change: func(s *scene) { s.content.Status = nil }},
		{name: "content without handle", want: notYet, wantErr: "no status.snapshotHandle", change: func(s *scene) { s.content.Status.SnapshotHandle = nil }},
		{name: "content with an empty handle", want: notYet, wantErr: "no status.snapshotHandle", change: func(s *scene) { s.content.Status.SnapshotHandle = new("") }},
		{name: "content of another driver", want: refused, wantErr: "StorageClass of csi.other.example.com", change: func(s *scene) { s.content.Spec.Driver = otherDriver }},
		{name: "class of another driver", want: refused, wantErr: "StorageClass of csi.example.com", change: func(s *scene) { s.driver = otherDriver }},
		{name: "content of another driver, not ready either: the refusal wins", want: refused, wantErr: otherDriver, change: func(s *scene) {
			s.content.Spec.Driver, s.snap.Status.ReadyToUse = otherDriver, nil
		}},
		{name: "content bound to an older snapshot of the name", want: refused, wantErr: "UID older", change: func(s *scene) { s.content.Spec.VolumeSnapshotRef.UID = "older" }},
		{name: "content bound to another snapshot", want: refused, wantErr: "VolumeSnapshot ns/other", change: func(s *scene) { s.content.Spec.VolumeSnapshotRef.Name = "other" }},
		{name: "content bound to a snapshot elsewhere", want: refused, wantErr: "is bound to a VolumeSnapshot of another namespace, and not", change: func(s *scene) {
			s.content.Spec.VolumeSnapshotRef.Namespace = "elsewhere"
		}},
		{name: "content not bound back yet", want: notYet, wantErr: "not bound to VolumeSnapshot", change: func(s *scene) { s.content.Spec.VolumeSnapshotRef.UID = "" }},
		{name: "content meant for another, not bound back yet", want: refused, wantErr: "ns/other", change: func(s *scene) {
			s.content.Spec.VolumeSnapshotRef.UID, s.content.Spec.VolumeSnapshotRef.Name = "", "other"
		}},
		{name: "no restoreSize", want: "sid", change: func(s *scene) { s.snap.Status.RestoreSize = nil }},
		{name: "restoreSize of zero", want: "sid", change: func(s *scene) { s.snap.Status.RestoreSize = new(resource.MustParse("0")) }},
		{name: "just enough", want: "sid", change: func(s *scene) { s.claim.Spec.Resources = storage("1Gi") }},
		{name: "a byte too little", want: refused, wantErr: "at least 1Gi", change: func(s *scene) { s.claim.Spec.Resources = storage("1073741823") }},
		{name: "a fraction of a byte is rounded up, as it is for the driver", want: "sid", change: func(s *scene) { s.claim.Spec.Resources = storage("1073741823500m") }},
		{name: "nothing requested", want: refused, wantErr: "the claim requests 0", change: func(s *scene) { s.claim.Spec.Resources = v1.VolumeResourceRequirements{} }},
		{name: "content of unknown mode for a block volume", want: "sid", change: func(s *scene) { s.claim.Spec.VolumeMode = block }},
		{name: "block to block", want: "sid", change: func(s *scene) { s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, block }},
		{name: "filesystem to none given", want: "sid", change: func(s *scene) { s.content.Spec.SourceVolumeMode = filesystem }},
		{name: "filesystem to block", want: refused, wantErr: "volumeMode is Block", change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
		}},
		{name: "block to none given", want: refused, wantErr: "with volumeMode Block", change: func(s *scene) { s.content.Spec.SourceVolumeMode = block }},
		{name: "filesystem to block, allowed by the content", want: "sid", change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.content.Annotations = map[string]string{AnnotationAllowModeChange: "true"}
		}},
		{name: "filesystem to block, allowed by the content with another word for true", want: "sid", change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.content.Annotations = map[string]string{AnnotationAllowModeChange: "T"}
		}},
		{name: "filesystem to block, denied by the content", want: refused, wantErr: `which is "false"`, change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.content.Annotations = map[string]string{AnnotationAllowModeChange: "false"}
		}},
		{name: "filesystem to block, an annotation that is no truth value", want: refused, wantErr: `which is "yes"`, change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.content.Annotations = map[string]string{AnnotationAllowModeChange: "yes"}
		}},
		{name: "the annotation on the snapshot, which its owner could set, does not count", want: refused, wantErr: "VolumeSnapshotContent content", change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.snap.Annotations = map[string]string{AnnotationAllowModeChange: "true"}
		}},
		{name: "filesystem to block, not prevented", want: "sid", change: func(s *scene) {
			s.claim.Spec.VolumeMode, s.content.Spec.SourceVolumeMode = block, filesystem
			s.cfg.AllowVolumeModeConversion = true
		}},
		{name: "being deleted", want: refused, wantErr: "being deleted", change: func(s *scene) { terminating(&s.snap.ObjectMeta, "other") }},
		{name: "being deleted, protected by us", want: "sid", change: func(s *scene) { terminating(&s.snap.ObjectMeta, "other", SnapshotFinalizer) }},
		{name: "being deleted, protected by the snapshotter only", want: refused, wantErr: "being deleted", change: func(s *scene) {
			terminating(&s.snap.ObjectMeta, "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection")
		}},
	})
}

func TestResolveClone(t *testing.T) {
	block := new(v1.PersistentVolumeBlock)
	filesystem := new(v1.PersistentVolumeFilesystem)
	runCases(t, clone, []resolveCase{
		{name: "bound", want: "vid"},
		{name: "only dataSourceRef", want: "vid", change: func(s *scene) { s.claim.Spec.DataSource = nil }},
		{name: "only dataSource", want: "vid", change: func(s *scene) { s.claim.Spec.DataSourceRef = nil }},
		{name: "API group given as empty", want: "vid", change: func(s *scene) { s.claim.Spec.DataSource.APIGroup = new("") }},
		{name: "dataSource goes before dataSourceRef", want: "vid", change: func(s *scene) {
			s.claim.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Book", Name: "b"}
		}},
		{name: "dataSourceRef with another namespace", want: refused, wantErr: "another namespace", change: func(s *scene) {
			s.claim.Spec.DataSource, s.claim.Spec.DataSourceRef.Namespace = nil, new("elsewhere")
		}},
		{name: "driver without CLONE_VOLUME", want: refused, wantErr: "CLONE_VOLUME", change: func(s *scene) { s.cfg.CanClone = no }},
		{name: "driver without CREATE_DELETE_SNAPSHOT", want: "vid", change: func(s *scene) { s.cfg.CanSnapshot = no }},
		{name: "API of snapshots not served (T26)", want: "vid", change: func(s *scene) { s.fault = noSnapshotAPI }},
		{name: "itself", want: refused, wantErr: "itself", change: func(s *scene) { s.claim.Name = "src" }},
		{name: "no source", want: notYet, wantErr: "PersistentVolumeClaim ns/src does not exist", change: func(s *scene) { s.src = nil }},
		{name: "a claim of the name in another namespace", want: notYet, wantErr: "does not exist", change: func(s *scene) { s.src.Namespace = "elsewhere" }},
		{name: "no volume", want: notYet, wantErr: "PersistentVolume pv does not exist", change: func(s *scene) { s.pv = nil }},
		{name: "claims may not be read", want: notYet, wantErr: "grant", change: func(s *scene) { s.fault = forbid("GET persistentvolumeclaims") }},
		{name: "volumes may not be read", want: notYet, wantErr: "grant", change: func(s *scene) { s.fault = forbid("GET persistentvolumes") }},
		{name: "API server away while reading the claim", want: notYet, wantErr: "etcd is away", change: func(s *scene) { s.fault = unavailable("GET persistentvolumeclaims") }},
		{name: "API server away while reading the volume", want: notYet, wantErr: "etcd is away", change: func(s *scene) { s.fault = unavailable("GET persistentvolumes") }},
		{name: "pending", want: notYet, wantErr: "not bound", change: func(s *scene) { s.src.Status.Phase, s.src.Spec.VolumeName = v1.ClaimPending, "" }},
		{name: "pending with a volume name", want: notYet, wantErr: "not bound", change: func(s *scene) { s.src.Status.Phase = v1.ClaimPending }},
		{name: "without a phase", want: notYet, wantErr: "not bound", change: func(s *scene) { s.src.Status.Phase = "" }},
		{name: "bound to nothing", want: notYet, wantErr: "not bound", change: func(s *scene) { s.src.Spec.VolumeName = "" }},
		{name: "lost", want: refused, wantErr: "lost", change: func(s *scene) { s.src.Status.Phase = v1.ClaimLost }},
		{name: "being deleted", want: refused, wantErr: "being deleted", change: func(s *scene) { terminating(&s.src.ObjectMeta) }},
		{name: "being deleted, though protected by us", want: refused, wantErr: "first set persistentVolumeReclaimPolicy of PersistentVolume pv to Retain", change: func(s *scene) { terminating(&s.src.ObjectMeta, CloneFinalizer) }},
		{name: "other classes", want: "vid", change: func(s *scene) { s.claim.Spec.StorageClassName, s.src.Spec.StorageClassName = new("a"), new("b") }},
		{name: "empty class of the source", want: "vid", change: func(s *scene) { s.src.Spec.StorageClassName = new("") }},
		{name: "no class", want: refused, wantErr: "the claim has no spec.storageClassName", change: func(s *scene) { s.claim.Spec.StorageClassName = nil }},
		{name: "no class of the source", want: refused, wantErr: "ns/src has no spec.storageClassName", change: func(s *scene) { s.src.Spec.StorageClassName = nil }},
		{name: "same size", want: "vid", change: func(s *scene) { s.claim.Spec.Resources = storage("1Gi") }},
		{name: "a byte too little", want: refused, wantErr: "at least 1Gi", change: func(s *scene) { s.claim.Spec.Resources = storage("1073741823") }},
		{name: "nothing requested", want: refused, wantErr: "at least 1Gi", change: func(s *scene) { s.claim.Spec.Resources = v1.VolumeResourceRequirements{} }},
		{name: "source of unknown size", want: "vid", change: func(s *scene) { s.src.Spec.Resources = v1.VolumeResourceRequirements{} }},
		{name: "block to block", want: "vid", change: func(s *scene) { s.claim.Spec.VolumeMode, s.src.Spec.VolumeMode = block, block }},
		{name: "filesystem to none given", want: "vid", change: func(s *scene) { s.src.Spec.VolumeMode = filesystem }},
		{name: "none given to filesystem", want: "vid", change: func(s *scene) { s.claim.Spec.VolumeMode = filesystem }},
		{name: "filesystem to block", want: refused, wantErr: "volumeMode is Block", change: func(s *scene) { s.claim.Spec.VolumeMode, s.src.Spec.VolumeMode = block, filesystem }},
		{name: "none given to block", want: refused, wantErr: "volumeMode is Block", change: func(s *scene) { s.claim.Spec.VolumeMode = block }},
		{name: "block to none given", want: refused, wantErr: "with volumeMode Block", change: func(s *scene) { s.src.Spec.VolumeMode = block }},
		{name: "volume of another driver", want: refused, wantErr: "CSI driver csi.other.example.com", change: func(s *scene) { s.pv.Spec.CSI.Driver = otherDriver }},
		{name: "class of another driver", want: refused, wantErr: "StorageClass of csi.other.example.com", change: func(s *scene) { s.driver = otherDriver }},
		{name: "volume of no CSI driver", want: refused, wantErr: "no CSI driver", change: func(s *scene) {
			s.pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "s", Path: "/"}}
		}},
		{name: "volume without claimRef", want: refused, wantErr: "not bound to", change: func(s *scene) { s.pv.Spec.ClaimRef = nil }},
		{name: "volume bound to an older claim of the name", want: refused, wantErr: "not bound to", change: func(s *scene) { s.pv.Spec.ClaimRef.UID = "older" }},
		{name: "volume bound to a claim elsewhere", want: refused, wantErr: "not bound to", change: func(s *scene) { s.pv.Spec.ClaimRef.Namespace = "elsewhere" }},
		{name: "volume bound to another claim", want: refused, wantErr: "not bound to", change: func(s *scene) { s.pv.Spec.ClaimRef.Name = "other" }},
		{name: "volume available", want: notYet, wantErr: "is Available and not Bound", change: func(s *scene) { s.pv.Status.Phase = v1.VolumeAvailable }},
		{name: "volume released", want: notYet, wantErr: "is Released and not Bound yet; see the events of both", change: func(s *scene) { s.pv.Status.Phase = v1.VolumeReleased }},
		{name: "volume without a handle", want: notYet, wantErr: "no volumeHandle", change: func(s *scene) { s.pv.Spec.CSI.VolumeHandle = "" }},
	})
}

func TestResolveReturnsTheRef(t *testing.T) {
	for _, c := range []struct {
		claim *v1.PersistentVolumeClaim
		want  Ref
	}{{restore("new"), snapRef}, {clone("new"), srcRef}} {
		got, err := newScene(c.claim).resolve(t)
		if err != nil || got.Ref != c.want {
			t.Errorf("got %+v, %v, want %+v", got, err, c.want)
		}
	}
}

// CRDs and permissions that are added later work without a restart.
func TestResolveOnceSnapshotsCanBeRead(t *testing.T) {
	f := newFixture(snapshot(), content())
	f.fault(noSnapshotAPI)
	yes := func() bool { return true }
	r := must(New(Config{Dynamic: f.dynamic, CanSnapshot: yes, CanClone: yes}))
	try := func() string { return outcomeOf(r.Resolve(context.Background(), restore("new"), testDriver)) }
	if got := try(); got != notYet {
		t.Errorf("without the API: %s", got)
	}
	f.fault(forbid("GET volumesnapshots"))
	if got := try(); got != notYet {
		t.Errorf("without permission: %s", got)
	}
	f.fault(nil)
	if got := try(); got != "sid" {
		t.Errorf("with both: %s", got)
	}
}

func TestConfigOfResolver(t *testing.T) {
	good := Config{Dynamic: newFixture().dynamic, CanSnapshot: no, CanClone: no}
	for name, change := range map[string]func(*Config){
		"":            func(*Config) {},
		"Dynamic":     func(c *Config) { c.Dynamic = nil },
		"CanSnapshot": func(c *Config) { c.CanSnapshot = nil },
		"CanClone":    func(c *Config) { c.CanClone = nil },
		"Timeout":     func(c *Config) { c.Timeout = -1 },
	} {
		cfg := good
		change(&cfg)
		if _, err := New(cfg); (err != nil) != (name != "") || err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

func TestCloneNeedsTheRequestOfItsSource(t *testing.T) {
	rounded := func(request string) func(*scene) {
		return func(s *scene) {
			s.src.Spec.Resources = storage("10G")
			s.src.Status.Capacity = v1.ResourceList{v1.ResourceStorage: resource.MustParse("10Gi")}
			s.claim.Spec.Resources = storage(request)
		}
	}
	runCases(t, clone, []resolveCase{
		{name: "the same request", want: "vid", change: rounded("10G")},
		{name: "in another unit", want: "vid", change: rounded("10000M")},
		{name: "its capacity", want: "vid", change: rounded("10Gi")},
		{name: "less", want: refused, wantErr: "PersistentVolumeClaim ns/src needs", change: rounded("9G")},
	})
}

// Both sizes are given in the same unit.
func TestSizeErrorUsesOneUnit(t *testing.T) {
	runCases(t, restore, []resolveCase{
		{name: "a fraction of a byte", want: refused, wantErr: "the claim requests 102.4Mi, and VolumeSnapshot ns/snap needs 108Mi", change: func(s *scene) {
			s.claim.Spec.Resources, s.snap.Status.RestoreSize = storage("107374182400m"), new(resource.MustParse("108Mi"))
		}},
	})
}
