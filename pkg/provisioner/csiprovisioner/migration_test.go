package csiprovisioner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
)

const (
	gceDriver, gcePlugin     = "pd.csi.storage.gke.io", "kubernetes.io/gce-pd"
	ebsDriver, ebsPlugin     = "ebs.csi.aws.com", "kubernetes.io/aws-ebs"
	azureDriver, azurePlugin = "disk.csi.azure.com", "kubernetes.io/azure-disk"
)

func of(name string) func(*storagev1.StorageClass) {
	return func(c *storagev1.StorageClass) { c.Provisioner = name }
}

func driverNamed(name string) func(*Config) { return func(c *Config) { c.DriverName = name } }

// The driver gets CSI parameters, and the PersistentVolume is in-tree.
func TestClassOfAnInTreePlugin(t *testing.T) {
	for name, c := range map[string]struct {
		driver, plugin, handle, key, zone string
		class                             map[string]string
		parameters                        map[string]string
		check                             func(*v1.PersistentVolume) bool
	}{
		"gce": {gceDriver, gcePlugin, "projects/p/zones/us-a/disks/d", "topology.gke.io/zone", "us-east1-a", map[string]string{"type": "pd-ssd", "fsType": "xfs"}, map[string]string{"type": "pd-ssd"},
			func(pv *v1.PersistentVolume) bool {
				return pv.Spec.GCEPersistentDisk != nil && pv.Spec.GCEPersistentDisk.PDName == "d" && pv.Spec.GCEPersistentDisk.FSType == "xfs"
			}},
		"ebs": {ebsDriver, ebsPlugin, "vol-1", "topology.ebs.csi.aws.com/zone", "us-east-1a", map[string]string{"fstype": "xfs", "iopsPerGB": "3"}, map[string]string{"iopsPerGB": "3", "allowautoiopspergbincrease": "true"},
			func(pv *v1.PersistentVolume) bool {
				return pv.Spec.AWSElasticBlockStore != nil && pv.Spec.AWSElasticBlockStore.VolumeID == "vol-1" && pv.Spec.AWSElasticBlockStore.FSType == "xfs"
			}},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", name, restart), func(t *testing.T) {
				f := newFixture(t, driverNamed(c.driver))
				f.caps.Topology, f.topology.answer, f.sources.answer = true, zones("us-a"), copyOf("snap")
				if got := f.p.AdditionalNames(); !slices.Equal(got, []string{c.plugin}) {
					t.Fatalf("it answers also to %v", got)
				}
				f.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
					return &csi.CreateVolumeResponse{Volume: &csi.Volume{
						VolumeId: c.handle, ContentSource: copyOf("snap").Content, AccessibleTopology: []*csi.Topology{{Segments: map[string]string{c.key: c.zone}}},
					}}, nil
				}
				sc := class(c.class, of(c.plugin), func(sc *storagev1.StorageClass) { sc.Parameters["zone"] = c.zone })
				pv := f.succeeds(options(claim(), sc))
				if restart {
					f.restart()
					migrated := claim(func(pvc *v1.PersistentVolumeClaim) { pvc.Annotations[provisioner.AnnotationMigratedTo] = c.driver })
					again := f.succeeds(options(migrated, sc))
					if diff := cmp.Diff(pv, again); diff != "" {
						t.Errorf("the next process makes another PersistentVolume (-first +next):\n%s", diff)
					}
				}
				if pv.Spec.CSI != nil || !c.check(pv) {
					t.Errorf("PersistentVolume %+v", pv.Spec)
				}
				if by := pv.Annotations[provisioner.AnnotationProvisionedBy]; by != c.plugin {
					t.Errorf("it is provisioned by %q", by)
				}
				if _, ok := pv.Annotations[annotationDeletionSecretName]; !ok {
					t.Error("the annotation of the secret is missing")
				}
				if pv.Spec.NodeAffinity == nil || !strings.Contains(pv.Spec.NodeAffinity.String(), "topology.kubernetes.io/zone") {
					t.Errorf("the affinity is %v", pv.Spec.NodeAffinity)
				}
				req := f.driver.created[0]
				if diff := cmp.Diff(c.parameters, req.Parameters); diff != "" {
					t.Errorf("parameters (-want +got):\n%s", diff)
				}
				if fs := req.VolumeCapabilities[0].GetMount().GetFsType(); fs != "xfs" {
					t.Errorf("the filesystem is %q", fs)
				}
				if got := f.topology.asked[0]; got != "data, 1 terms, node " {
					t.Errorf("the topology was asked for %s", got)
				}
				// The next process knows it too.
				calls := []bool{true}
				if restart {
					calls = []bool{true, true}
				}
				f.driver.wantMigrated(t, calls...)
				// The snapshot is the driver's, whatever the class says.
				if got := f.sources.asked[0]; got != c.driver {
					t.Errorf("the source was looked for at %s", got)
				}
				if sc.Parameters["zone"] == "" || sc.Provisioner != c.plugin {
					t.Errorf("the class was changed: %+v", sc)
				}
			})
		}
	}
}

func TestCSIClassOfMigratedDriverIsNotTranslated(t *testing.T) {
	f := newFixture(t, driverNamed(gceDriver))
	pv := f.succeeds(options(claim(), class(nil, of(gceDriver))))
	if pv.Spec.CSI == nil || pv.Annotations[provisioner.AnnotationProvisionedBy] != gceDriver {
		t.Errorf("PersistentVolume %+v", pv)
	}
	if err := f.p.DeleteExt(t.Context(), pv); err != nil {
		t.Error(err)
	}
	f.driver.wantMigrated(t, false, false)
}

func TestClassThatCannotBeTranslated(t *testing.T) {
	f := newFixture(t, driverNamed(gceDriver))
	sc := class(map[string]string{"zone": "a"}, of(gcePlugin), func(c *storagev1.StorageClass) {
		c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: "x", Values: []string{"y"}}}}}
	})
	wantRefused(t, f.fails(options(claim(), sc), provisioner.ProvisioningFinished, "correct them; then replace the class"), `StorageClass "fast": kubernetes.io/gce-pd parameters cannot be translated`)
	f.wantCalls(0, 0)
}

// It could never be saved, so it is only reported.
func TestVolumeThatCannotBeTranslatedBack(t *testing.T) {
	for name, made := range map[string]*csi.Volume{
		"handle":   {VolumeId: "no path"},
		"topology": {VolumeId: "projects/p/zones/z/disks/d", AccessibleTopology: []*csi.Topology{{Segments: map[string]string{"topology.gke.io/zone": "nowhere"}}}, VolumeContext: map[string]string{"token": canary}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, driverNamed(gceDriver))
			f.caps.Topology = true
			f.driver.respondWith(made)
			err := f.fails(options(claim(), class(nil, of(gcePlugin))), provisioner.ProvisioningFinished, "the volume is not deleted")
			if len(err.Error()) > 400 {
				t.Errorf("the error is too long: %v", err)
			}
			f.wantCalls(1, 0)
			f.driver.wantMigrated(t, true)
			f.wantJournal()
		})
	}
}

func TestInTreeVolumesAreDeletedByTheDriver(t *testing.T) {
	for name, c := range map[string]struct {
		driver string
		source v1.PersistentVolumeSource
		want   string
	}{
		"ebs": {ebsDriver, v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://us-a/vol-0123456789abcdef0"}}, "vol-0123456789abcdef0"},
		"gce": {gceDriver, v1.PersistentVolumeSource{GCEPersistentDisk: &v1.GCEPersistentDiskVolumeSource{PDName: "d"}}, "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/d"},
	} {
		f := newFixture(t, driverNamed(c.driver), secretOf("sys", "s", canary))
		if err := f.classes.Add(class(named("s", "sys"), of(f.p.AdditionalNames()[0]))); err != nil {
			t.Fatal(err)
		}
		pv := volume1(func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = c.source })
		if err := f.p.DeleteExt(t.Context(), pv); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := f.driver.deleted[0]; got.VolumeId != c.want || got.Secrets["password"] != canary {
			t.Errorf("%s: the request is %v", name, got)
		}
		f.driver.wantMigrated(t, true)
		if pv.Spec.CSI != nil {
			t.Errorf("%s: the PersistentVolume was changed", name)
		}
	}
}

func TestAnotherPluginsVolumeIsNotDeleted(t *testing.T) {
	f := newFixture(t, driverNamed(ebsDriver))
	pv := volume1(func(pv *v1.PersistentVolume) {
		pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{GCEPersistentDisk: &v1.GCEPersistentDiskVolumeSource{PDName: "d"}}
	})
	if err := f.p.DeleteExt(t.Context(), pv); err == nil || !strings.Contains(err.Error(), "is of driver pd.csi.storage.gke.io, not ebs.csi.aws.com") {
		t.Errorf("error %v", err)
	}
	f.wantCalls(0, 0)
}

// Its other users cannot be found, so it is not deleted.
func TestInTreeVolumeThatCannotBeTranslated(t *testing.T) {
	dedicated := v1.AzureDedicatedBlobDisk
	for driver, source := range map[string]v1.PersistentVolumeSource{
		ebsDriver:   {AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://us-a/disk"}},
		azureDriver: {AzureDisk: &v1.AzureDiskVolumeSource{DiskName: "d", DataDiskURI: "https://d", Kind: &dedicated}},
	} {
		f := newFixture(t, driverNamed(driver))
		pv := volume1(func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = source })
		if got := f.p.CSIVolume(pv); got != nil {
			t.Errorf("%s: it is volume %v", driver, got)
		}
		if err := f.p.DeleteExt(t.Context(), pv); err == nil || !strings.Contains(err.Error(), "translating PersistentVolume pv-1 to CSI") {
			t.Errorf("%s: error %v", driver, err)
		}
		f.wantCalls(0, 0)
	}
}

// A claim of the plugin is ignored until it is marked as migrated.
func TestProvisioner340InTreeClaimIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inTree := claim(func(c *v1.PersistentVolumeClaim) { c.Annotations[provisioner.AnnotationStorageProvisioner] = ebsPlugin })
		c := &cluster{fixture: newFixture(t, driverNamed(ebsDriver), class(nil, of(ebsPlugin)), inTree)}
		c.start()
		t.Cleanup(func() { c.stop() })
		if events := c.advance(time.Hour); len(events) > 0 {
			t.Errorf("events %q", events)
		}
		c.wantCalls(0, 0)
		moved := inTree.DeepCopy()
		moved.Annotations[provisioner.AnnotationMigratedTo] = ebsDriver
		if _, err := c.client.CoreV1().PersistentVolumeClaims(moved.Namespace).Update(t.Context(), moved, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		c.advance(time.Minute)
		c.wantCalls(1, 0)
	})
}

// The saved PersistentVolume is recognized although the API server has added defaults.
func TestAnswerLostForAnInTreeVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{fixture: newFixture(t, driverNamed(azureDriver), class(nil, of(azurePlugin)), claim(func(c *v1.PersistentVolumeClaim) {
			c.Annotations[provisioner.AnnotationStorageProvisioner] = azureDriver
		}))}
		c.driver.respondWith(&csi.Volume{VolumeId: "/subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/disks/d"})
		lost := false
		c.client.PrependReactor("create", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if lost {
				return false, nil, nil
			}
			lost = true
			pv := action.(clienttesting.CreateAction).GetObject().DeepCopyObject().(*v1.PersistentVolume)
			pv.Spec.AzureDisk.CachingMode = new(v1.AzureDataDiskCachingReadWrite)
			if err := c.client.Tracker().Create(action.GetResource(), pv, ""); err != nil {
				t.Error(err)
			}
			return true, nil, context.DeadlineExceeded
		})
		c.start()
		t.Cleanup(func() { c.stop() })
		events := c.advance(10 * time.Second)
		c.wantCalls(1, 0)
		if c.pv() == nil || !strings.Contains(events[len(events)-1], "Successfully provisioned") {
			t.Errorf("PersistentVolume %v, events %q", c.pv(), events)
		}
	})
}

func TestInTreeClaimsWaitForMigration(t *testing.T) {
	const inTree, driver = "kubernetes.io/gce-pd", "pd.csi.storage.gke.io"
	for name, c := range map[string]struct {
		annotations map[string]string
		qualified   bool
		want        bool
	}{
		"the driver's":                 {map[string]string{provisioner.AnnotationStorageProvisioner: driver}, true, true},
		"the driver's by the old name": {map[string]string{"volume.beta.kubernetes.io/storage-provisioner": driver}, true, true},
		"the plugin's":                 {map[string]string{provisioner.AnnotationStorageProvisioner: inTree}, true, false},
		"the plugin's, moved":          {map[string]string{provisioner.AnnotationStorageProvisioner: inTree, provisioner.AnnotationMigratedTo: driver}, true, true},
		"no provisioner":               {nil, true, false},
		"another node's":               {map[string]string{provisioner.AnnotationStorageProvisioner: driver}, false, false},
	} {
		f := newFixture(t, func(cfg *Config) { cfg.DriverName = driver })
		f.p.cfg.Share = func(context.Context, *v1.PersistentVolumeClaim) (bool, time.Duration, error) {
			return c.qualified, 0, nil
		}
		f.p.cfg.Owns = func(*v1.PersistentVolumeClaim) bool { return c.qualified }
		annotated := claim(func(pvc *v1.PersistentVolumeClaim) { pvc.Annotations = c.annotations })
		got, _, err := f.p.Share(t.Context(), annotated)
		if owned := f.p.Owns(annotated); got != c.want || owned != c.want || err != nil {
			t.Errorf("%s: %v, owned %v, %v", name, got, owned, err)
		}
	}
}
