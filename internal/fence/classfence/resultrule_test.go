package classfence

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func attachmentOf(pv string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv}}}
}

// variants are volumes of one class. Unless they say otherwise, they are exclusive disks of backend a.
var variants = map[string]func(*v1.PersistentVolumeSpec){
	"disk":          func(*v1.PersistentVolumeSpec) {},
	"static":        func(s *v1.PersistentVolumeSpec) { s.CSI.VolumeAttributes = nil },
	"other-backend": func(s *v1.PersistentVolumeSpec) { s.CSI.VolumeAttributes["backendUUID"] = "b" },
	"nfs":           func(s *v1.PersistentVolumeSpec) { s.CSI.FSType = "NFS4" },
	"trident-nas":   func(s *v1.PersistentVolumeSpec) { s.CSI.FSType, s.CSI.VolumeAttributes["protocol"] = "ext4", "file" },
	"many":          func(s *v1.PersistentVolumeSpec) { s.AccessModes = append(s.AccessModes, v1.ReadWriteMany) },
	"many-block": func(s *v1.PersistentVolumeSpec) {
		s.AccessModes[0], s.VolumeMode = v1.ReadWriteMany, new(v1.PersistentVolumeBlock)
	},
	"many-ext4": func(s *v1.PersistentVolumeSpec) { s.AccessModes[0], s.CSI.FSType = v1.ReadWriteMany, "ext4" },
	"many-nfs": func(s *v1.PersistentVolumeSpec) {
		s.AccessModes[0], s.CSI.FSType, s.CSI.VolumeAttributes["protocol"] = v1.ReadWriteMany, "ext4", "NFS"
	},
	"read-only": func(s *v1.PersistentVolumeSpec) { s.AccessModes[0], s.CSI.FSType = v1.ReadOnlyMany, "nfs" },
}

func newVolume(name string) *v1.PersistentVolume {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	pv.Spec.StorageClassName, pv.Spec.AccessModes = "fast", []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: "csi.example.com", VolumeAttributes: map[string]string{"backendUUID": "a"}}
	variants[name](&pv.Spec)
	return pv
}

type cluster struct {
	t       *testing.T
	api     *fakeapi.Server
	trust   *Proofs
	volumes []string
}

func inCluster(t *testing.T, cfg ProofsConfig, volumes string, run func(*cluster)) {
	t.Helper()
	withDriver(t, newClass().Provisioner, cfg, volumes, run)
}

func withDriver(t *testing.T, driver string, cfg ProofsConfig, volumes string, run func(*cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		class := newClass()
		class.Provisioner = driver
		c := &cluster{t: t, api: fakeapi.New(class), volumes: strings.Fields(volumes)}
		for _, name := range c.volumes {
			pv := newVolume(name)
			pv.Spec.CSI.Driver = driver
			c.api.Add(pv)
		}
		cfg.Drivers, cfg.Informers, cfg.Client = volume.OneDriver(driver), fakeapi.NewInformers(c.api), c.api.CoreV1().ConfigMaps("ha")
		cfg.Classes = New(Config{Drivers: cfg.Drivers, Informers: cfg.Informers})
		var err error
		if c.trust, err = NewProofs(cfg); err != nil {
			t.Fatal(err)
		}
		cfg.Informers.Start(t.Context().Done())
		t.Cleanup(cfg.Informers.Shutdown)
		synctest.Wait()
		run(c)
	})
}

func (c *cluster) store(class, variant string, outcome Outcome) {
	c.t.Helper()
	r := Result{Outcome: outcome, Sort: new(SortOf(newVolume(variant)))}
	if err := StoreResult(c.t.Context(), c.trust.cfg.Client, fakeapi.Get[storagev1.StorageClass](c.api, "", class), Detach, r, c.trust.sorts.sortsOf(newClass())...); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) storeWithoutSort(outcome Outcome) {
	c.api.Add(&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ha", Name: ResultsConfigMap}, Data: map[string]string{
		ResultKey(newClass(), Detach): `{"version":1,"class":"fast","outcome":"` + string(outcome) + `"}`,
	}})
}

func (c *cluster) wantFenced(want string) {
	c.t.Helper()
	synctest.Wait()
	c.trust.read(c.t.Context())
	fenced := slices.DeleteFunc(slices.Clone(c.volumes), func(name string) bool { return c.trust.Accepts(attachmentOf(name)) != nil })
	if got := strings.Join(fenced, " "); got != want {
		c.t.Errorf("the fence is used for %q, want %q", got, want)
	}
}

const allVariants = "disk static other-backend nfs trident-nas many many-block read-only"

func TestPassCoversOnlyVolumesLikeTheTestedOne(t *testing.T) {
	inCluster(t, ProofsConfig{RequireProof: true}, allVariants, func(c *cluster) {
		c.wantFenced("read-only")
		c.store("fast", "disk", Passed)
		c.wantFenced("disk static read-only")
		c.store("fast", "many-block", Passed)
		c.store("fast", "nfs", Passed)
		c.wantFenced("disk static nfs trident-nas many-block read-only")
	})
}

func TestPassOnASharedDeviceCoversNoFilesystem(t *testing.T) {
	inCluster(t, ProofsConfig{}, "many-block many-ext4 many-nfs", func(c *cluster) {
		c.store("fast", "many-block", Passed)
		c.wantFenced("many-block")
		c.store("fast", "many-ext4", Passed)
		c.wantFenced("many-block many-ext4")
	})
}

func TestSidecarDoesNotUseAnUnpublishThatIsKnownToBeNoFence(t *testing.T) {
	for _, driver := range []string{"rbd.csi.ceph.com", "driver.longhorn.io", "linstor.csi.linbit.com"} {
		withDriver(t, driver, ProofsConfig{Sidecar: Detach}, "disk read-only", func(c *cluster) {
			c.store("fast", "disk", Passed)
			c.wantFenced("read-only")
			if got := c.trust.Problems(); len(got) != 1 || got[0].Code != status.FenceRefused {
				t.Errorf("%s: the problems are %+v", driver, got)
			}
		})
	}
	withDriver(t, "rbd.csi.ceph.com", ProofsConfig{Sidecar: Network}, "disk", func(c *cluster) { c.wantFenced("disk") })
}

func TestSharedVolumeNeedsItsOwnPass(t *testing.T) {
	for _, cfg := range []ProofsConfig{{}, {Sidecar: Detach}} {
		inCluster(t, cfg, allVariants, func(c *cluster) {
			c.store("fast", "disk", Passed)
			c.wantFenced("disk static other-backend read-only")
			c.store("fast", "many", Passed)
			c.wantFenced("disk static other-backend many read-only")
		})
	}
}

func TestPassWithoutASortCoversAClassWhoseVolumesAreAlike(t *testing.T) {
	for volumes, want := range map[string]string{"disk many": "disk", "trident-nas": "", "disk other-backend": "", "static nfs": "static"} {
		inCluster(t, ProofsConfig{RequireProof: true}, volumes, func(c *cluster) {
			c.storeWithoutSort(Passed)
			c.wantFenced(want)
		})
	}
}

func TestOnlyAPassEndsAFailure(t *testing.T) {
	edit := func(c *cluster, options ...string) {
		fakeapi.Edit(c.api, "", "fast", func(class *storagev1.StorageClass) { class.MountOptions = options })
	}
	for name, fail := range map[string]func(*cluster){
		"the class":                func(c *cluster) { c.store("fast", "disk", Failed) },
		"under an earlier version": func(c *cluster) { c.storeWithoutSort(Failed) },
		"after a pass of the settings to come": func(c *cluster) {
			edit(c, "discard")
			c.store("fast", "disk", Passed)
			edit(c, "noatime")
			c.store("fast", "disk", Failed)
		},
		"a copy of the class": func(c *cluster) {
			class := newClass()
			class.Name = "copy"
			c.api.Add(class)
			c.store("copy", "disk", Failed)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, ProofsConfig{}, "disk", func(c *cluster) {
				fail(c)
				edit(c, "discard")
				c.wantFenced("")
				c.store("fast", "many", Passed)
				c.wantFenced("")
				c.store("fast", "disk", Passed)
				c.wantFenced("disk")
				edit(c, "noatime")
				c.wantFenced("")
				c.store("fast", "disk", Passed)
				c.wantFenced("disk")
			})
		})
	}
}

func TestResultWithoutASortOutlastsThatOfAnotherSort(t *testing.T) {
	inCluster(t, ProofsConfig{}, "disk other-backend", func(c *cluster) {
		c.storeWithoutSort(Failed)
		c.store("fast", "disk", Passed)
		c.wantFenced("disk")
	})
	inCluster(t, ProofsConfig{}, "disk many", func(c *cluster) {
		c.storeWithoutSort(Passed)
		c.store("fast", "many", Failed)
		c.wantFenced("disk")
	})
}

func TestShareThatIsOnlyReadNeedsNoPass(t *testing.T) {
	inCluster(t, ProofsConfig{}, "many", func(c *cluster) {
		fakeapi.Edit(c.api, "", "many", func(pv *v1.PersistentVolume) {
			pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "shop", Name: "files"}
		})
		addPod := func(name string, readOnly bool) {
			c.api.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Spec: v1.PodSpec{
				Containers: []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}},
				Volumes:    []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "files"}}}},
			}})
		}
		addPod("reader", true)
		c.wantFenced("many")
		addPod("writer", false)
		c.wantFenced("")
	})
}

func TestAllAddressesStandInForThePassOnlyBesideCeph(t *testing.T) {
	knows := func(all bool) func(string) bool { return func(string) bool { return all } }
	for name, tc := range map[string]struct {
		driver string
		cfg    ProofsConfig
		want   string
	}{
		"all addresses":     {"rook-ceph.rbd.csi.ceph.com", ProofsConfig{Sidecar: Network, KnowsAllAddresses: knows(true)}, "disk many"},
		"a guessed address": {"rook-ceph.rbd.csi.ceph.com", ProofsConfig{Sidecar: Network, KnowsAllAddresses: knows(false)}, ""},
		"another driver":    {"csi.example.com", ProofsConfig{Sidecar: Network, KnowsAllAddresses: knows(true)}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			tc.cfg.RequireProof = true
			withDriver(t, tc.driver, tc.cfg, "disk many", func(c *cluster) {
				c.wantFenced(tc.want)
				if problems := c.trust.Problems(); tc.want != "" && len(problems) > 0 {
					c.t.Errorf("the problems are %+v", problems)
				}

				class := fakeapi.Get[storagev1.StorageClass](c.api, "", "fast")
				if err := StoreResult(c.t.Context(), c.trust.cfg.Client, class, Network, Result{Outcome: Failed}); err != nil {
					c.t.Fatal(err)
				}
				c.wantFenced("")
			})
		})
	}
}
