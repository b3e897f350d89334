package csiprovisioner

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/testutil"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var began = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func (f *fixture) wantProgress(want ...string) {
	f.t.Helper()
	got := []string{}
	for _, p := range f.p.Progress() {
		got = append(got, fmt.Sprintf("%s %s %s %s", p.Claim, p.UID, p.PersistentVolume, p.State))
	}
	if diff := cmp.Diff(append([]string{}, want...), got); diff != "" {
		f.t.Errorf("progress (-want +got):\n%s", diff)
	}
}

func TestProgressOfAVolume(t *testing.T) {
	clock := clocktesting.NewFakePassiveClock(began)
	f := newFixture(t, func(c *Config) { c.Clock = clock }, secretOf("sys", "s", canary))
	f.wantProgress()
	is := func(state State) { f.t.Helper(); f.wantProgress("ns/data uid-1 pvc-uid-1 " + string(state)) }
	f.journal.put = func(string, string) error {
		f.wantProgress() // it is not in the cluster yet
		return nil
	}
	during := StateSent
	answer := answered(codes.DeadlineExceeded)
	f.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		is(during)
		if answer != nil {
			return nil, answer
		}
		return f.driver.make(req), nil
	}
	o := options(claim(), class(named("s", "sys")))
	f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
	is(StateInDoubt)
	during = StateSentAgain
	f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
	is(StateInDoubt)

	clock.SetTime(began.Add(time.Hour))
	f.restart()
	is(StateInDoubt)
	if got := f.p.Progress()[0].Since; !got.Equal(began) {
		t.Errorf("since %v, want %v", got, began)
	}
	answer = unsent()
	f.fails(o, provisioner.ProvisioningNoChange, "Unavailable")
	is(StateInDoubt)
	answer = nil
	f.succeeds(o)
	is(StateMade)
	f.p.Settle("uid-1")
	f.wantProgress()
}

// Records without a time come first, then the oldest.
func TestProgressIsSorted(t *testing.T) {
	clock := clocktesting.NewFakePassiveClock(began)
	f := newFixture(t, func(c *Config) { c.Clock = clock })
	f.driver.failWith(answered(codes.Aborted))
	for i, name := range []string{"z", "b", "a", "c"} {
		if i < 3 { // the last two are begun at once
			clock.SetTime(began.Add(time.Duration(i) * time.Minute))
		}
		f.fails(options(claim(func(c *v1.PersistentVolumeClaim) { c.Name, c.UID = name, types.UID("uid-"+name) }), class(nil)), provisioner.ProvisioningInBackground, "Aborted")
	}
	f.journal.records["uid-0"] = `{"newer":true,"claim":{"namespace":"ns","name":"newer"}}`
	f.restart()
	f.wantProgress("ns/newer uid-0  Unreadable", "ns/z uid-z pvc-uid-z InDoubt", "ns/b uid-b pvc-uid-b InDoubt", "ns/a uid-a pvc-uid-a InDoubt", "ns/c uid-c pvc-uid-c InDoubt")
}

func TestProgressLeaksNoParameter(t *testing.T) {
	f := newFixture(t, nil, secretOf("sys", "s", canary))
	parameters := named("s", "sys")
	parameters["password"] = canary
	f.driver.failWith(answered(codes.Aborted))
	f.fails(options(claim(), class(parameters)), provisioner.ProvisioningInBackground, "Aborted")
	if !strings.Contains(f.journal.records["uid-1"], canary) {
		t.Fatal("the record does not have the parameter, so that this test cannot fail")
	}
	f.journal.records["uid-2"] = `{"claim":{"namespace":"` + canary + `","name":"` + canary + ` with spaces"}}`
	f.journal.records["uid-3"] = `{"claim":{"namespace":"ns","name":"n"},"volume":{},"request":{"name":"x","parameters":{"a":` + `{"` + canary + `":1}}}}`
	f.restart()
	page, err := json.Marshal(f.p.Progress())
	if err != nil || strings.Contains(string(page), canary) {
		t.Errorf("%v, %s", err, page)
	}
	f.wantProgress(" uid-2  Unreadable", "ns/n uid-3  Unreadable", "ns/data uid-1 pvc-uid-1 InDoubt")
	if _, err := decodeIntent("uid-3", f.journal.records["uid-3"]); err == nil || strings.Contains(err.Error(), canary) {
		t.Errorf("the error is %v", err)
	}
	for len(f.events.Events) > 0 {
		if e := <-f.events.Events; strings.Contains(e, canary) {
			t.Errorf("the event is %s", e)
		}
	}
}

func TestUnreadableRecordsAreCountedAndReported(t *testing.T) {
	count := func(r metrics.KubeRegistry, want int) {
		t.Helper()
		text := fmt.Sprintf("# HELP ha_sidecar_provisioner_journal_unreadable_records [ALPHA] Journal records that this version cannot read. Their claims are not provisioned.\n# TYPE ha_sidecar_provisioner_journal_unreadable_records gauge\nha_sidecar_provisioner_journal_unreadable_records %d\n", want)
		if err := testutil.GatherAndCompare(r, strings.NewReader(text)); err != nil {
			t.Error(err)
		}
	}
	registry := metrics.NewKubeRegistry()
	f := newFixture(t, func(c *Config) { c.Registry = registry })
	count(registry, 0)
	f.journal.records["uid-4"], f.journal.records["uid-3"] = "garbage", `{"newer":true}`
	f.journal.records["uid-5"] = recordOf(t, "1Gi")
	f.journal.records["uid-5"] = strings.ReplaceAll(f.journal.records["uid-5"], "uid-1", "uid-5")
	page := func(name string) v1.ObjectReference {
		return v1.ObjectReference{APIVersion: "v1", Kind: "ConfigMap", Namespace: "csi", Name: name}
	}
	f.journal.unread = []journal.Unread{
		{Key: "uid-1", ConfigMap: page("journal-1"), Why: "it is binary data"},
		{Key: "uid-2", ConfigMap: *f.journal.Page("uid-3"), Why: "it is binary data"}, // one event with the others there
		{Key: "uid-5", ConfigMap: page("copy"), Why: "it is a copy"},                  // which can be read elsewhere
	}
	registry = metrics.NewKubeRegistry()
	f.cfg.Registry = registry
	if begun := f.restart(); len(begun) != 1 || begun[0].UID != "uid-5" {
		t.Errorf("begun is %v", begun)
	}
	count(registry, 4)
	var events []string
	for len(f.events.Events) > 0 {
		events = append(events, <-f.events.Events)
	}
	const advice = "Their claims are not provisioned, because the volumes may exist. For each record, run the version that wrote it, or look for the volume at the driver and, with all sidecars stopped, delete the key"
	want := []string{
		"Warning JournalUnreadable Records that this version cannot read, and that are kept: 3, the first under the key uid-2. " + advice,
		"Warning JournalUnreadable Records that this version cannot read, and that are kept: 1, the first under the key uid-1. " + advice,
	}
	if diff := cmp.Diff(want, events); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
	f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "cannot read")
	f.wantCalls(0, 0)
	// An unreadable record may need any source.
	if !f.p.Needs(copyOf("snap").Ref) {
		t.Error("a source is not needed though a volume of it may be on its way")
	}
}

func TestMetricsOfTwoProvisioners(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.Registry = metrics.NewKubeRegistry() })
	if _, err := New(f.cfg); err == nil || errors.Unwrap(err) == nil || !strings.Contains(err.Error(), "registering metrics") {
		t.Errorf("New() = %v", err)
	}
}

// external-provisioner could not repeat the request either. The record stays, and still finds the volume in the end.
func TestUnansweredRequestWaitsWhileItCannotBeBuilt(t *testing.T) {
	for want, change := range map[string]func(f *fixture, o *provisioner.VolumeOptions){
		"is not known": func(_ *fixture, o *provisioner.VolumeOptions) {
			o.StorageClass = class(map[string]string{parameterPrefix: ""})
		},
		"StorageClass of claim": func(_ *fixture, o *provisioner.VolumeOptions) { o.StorageClass = nil },
		"is being deleted": func(f *fixture, _ *provisioner.VolumeOptions) {
			f.sources.err = &source.Refused{What: "it is being deleted"}
		},
		"VolumeAttributesClass": func(f *fixture, _ *provisioner.VolumeOptions) {
			fakeapi.Delete[storagev1.VolumeAttributesClass](f.client, "", "gold")
		},
		"CREATE_DELETE_VOLUME": func(f *fixture, _ *provisioner.VolumeOptions) { f.caps = Capabilities{} },
	} {
		t.Run(want, func(t *testing.T) {
			f := newFixture(t, nil, attributesClassOf(testDriver))
			f.caps, f.sources.answer = Capabilities{CreateDelete: true, Modify: true}, copyOf("snap")
			o := options(claim(gold), class(nil))
			f.driver.failWith(answered(codes.DeadlineExceeded))
			f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
			f.driver.create = nil
			change(f, &o)
			f.fails(o, provisioner.ProvisioningNoChange, want)
			f.wantCalls(1, 0)
			if !f.p.Needs(copyOf("snap").Ref) {
				t.Error("the source is not needed any more")
			}
			o.Abandoned = true
			if pv := f.succeeds(o); pv.Spec.PersistentVolumeReclaimPolicy != policyRetain {
				t.Errorf("the policy is %s, want Retain", pv.Spec.PersistentVolumeReclaimPolicy)
			}
		})
	}
}

// Only the recorded request can find the volume, for this leader and for the next.
func TestAbandonedRequestIsRepeatedWhateverHasChanged(t *testing.T) {
	for name, change := range map[string]func(f *fixture, o *provisioner.VolumeOptions){
		"nothing": func(*fixture, *provisioner.VolumeOptions) {},
		"claim": func(_ *fixture, o *provisioner.VolumeOptions) {
			o.PVC = claim(sized("5Gi"), modes(v1.ReadWriteMany), block)
		},
		"class": func(_ *fixture, o *provisioner.VolumeOptions) {
			o.StorageClass = class(map[string]string{"type": "tape"})
		},
		"node": func(f *fixture, o *provisioner.VolumeOptions) {
			o.SelectedNode, f.topology.answer = "node-2", zones("c")
		},
		"node gone":             func(f *fixture, _ *provisioner.VolumeOptions) { f.topology.err = topology.ErrNodeGone },
		"no node":               func(_ *fixture, o *provisioner.VolumeOptions) { o.SelectedNode = "" },
		"source":                func(f *fixture, _ *provisioner.VolumeOptions) { f.sources.answer = copyOf("other") },
		"source cannot be kept": func(f *fixture, _ *provisioner.VolumeOptions) { f.protection.err = errors.New("it is being deleted") },
		"default filesystem": func(f *fixture, _ *provisioner.VolumeOptions) {
			f.cfg.DefaultFSType, f.cfg.ExtraCreateMetadata, f.cfg.Identity = "btrfs", false, "other"
		},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", name, restart), func(t *testing.T) {
				f := newFixture(t, func(c *Config) { c.ExtraCreateMetadata = true }, attributesClassOf(testDriver), secretOf("sys", "s", canary))
				f.caps = Capabilities{CreateDelete: true, Topology: true, Modify: true}
				f.topology.answer, f.sources.answer = zones("a", "b"), copyOf("snap")
				o := onNode(options(claim(gold), class(named("s", "sys"), func(c *storagev1.StorageClass) { c.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain) })), "node-1")
				for _, code := range []codes.Code{codes.DeadlineExceeded, codes.Aborted, codes.Unavailable} {
					f.driver.failWith(answered(code))
					f.fails(o, provisioner.ProvisioningInBackground, code.String())
					o.Abandoned = true
					change(f, &o)
					if restart {
						if begun := f.restart(); len(begun) != 1 || begun[0].UID != "uid-1" || begun[0].Name != "data" || begun[0].Namespace != "ns" || *begun[0].Spec.StorageClassName != "fast" {
							t.Fatalf("begun is %v", begun)
						}
					}
					if !f.p.Needs(copyOf("snap").Ref) {
						t.Error("the source is not needed any more")
					}
				}
				f.driver.create = nil
				pv := f.succeeds(o)
				for i, req := range f.driver.created {
					if !proto.Equal(req, f.driver.created[0]) {
						t.Errorf("request %d is %v, the first was %v", i, req, f.driver.created[0])
					}
				}
				if f.driver.created[0].Secrets["password"] != canary {
					t.Error("called without secrets")
				}
				if pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimRetain || pv.Spec.StorageClassName != "fast" || pv.Spec.CSI.VolumeAttributes[attributeIdentity] != "me" || *pv.Spec.VolumeAttributesClassName != "gold" {
					t.Errorf("PersistentVolume %+v", pv.Spec)
				}
				f.wantJournal("uid-1")
				f.p.Settle("uid-1")
				f.p.Settle("uid-1")
				f.wantJournal()
				// The next leader releases the source, although it did not protect it.
				if protected, released := f.protection.counts(); protected != 1 || released != 1 {
					t.Errorf("the source was protected %d times and released %d times", protected, released)
				}
				if f.p.Needs(copyOf("snap").Ref) {
					t.Error("the source is still needed")
				}
			})
		}
	}
}

func TestCreateWaitsForJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		f.sources.answer = copyOf("snap")
		acknowledge := make(chan struct{})
		f.journal.put = func(string, string) error {
			<-acknowledge
			return nil
		}
		var done sync.WaitGroup
		done.Go(func() { f.succeeds(options(claim(), class(nil))) })
		synctest.Wait()
		f.wantCalls(0, 0)
		if protected, _ := f.protection.counts(); protected != 1 {
			t.Error("the source is not protected before the volume is begun")
		}
		close(acknowledge)
		done.Wait()
		f.wantCalls(1, 0)
	})
}

func TestJournalThatFails(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.journal.put = func(string, string) error { return errors.New("forbidden") }
	f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "writing the request to the journal: forbidden")
	f.wantCalls(0, 0)
	if protected, released := f.protection.counts(); protected != 1 || released != 1 {
		t.Errorf("the source was protected %d times and released %d times", protected, released)
	}
	f.journal.put = nil
	f.succeeds(options(claim(), class(nil)))
	f.wantCalls(1, 0)
}

// Every source counts as needed until the journal is open.
func TestJournalThatCannotBeOpened(t *testing.T) {
	f := newFixture(t, nil)
	p, err := New(f.cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.journal.opens = 1
	ref := copyOf("snap").Ref
	if _, err := p.Begun(t.Context(), nil); err == nil || !p.Needs(ref) {
		t.Errorf("error %v, the source is needed: %v", err, p.Needs(ref))
	}
	if _, err := p.Begun(t.Context(), nil); err != nil || p.Needs(ref) {
		t.Errorf("error %v, the source is needed: %v", err, p.Needs(ref))
	}
}

// recordOf returns the previous leader's record for a claim of that size.
func recordOf(t *testing.T, size string) string {
	t.Helper()
	f := newFixture(t, nil)
	f.succeeds(options(claim(sized(size)), class(nil)))
	return f.journal.records["uid-1"]
}

func TestRecordsThatAreFoundLate(t *testing.T) {
	f := newFixture(t, nil)
	var reported []types.UID
	if _, err := f.p.Begun(t.Context(), func(c *v1.PersistentVolumeClaim) { reported = append(reported, c.UID) }); err != nil {
		t.Fatal(err)
	}
	record := recordOf(t, "3Gi")
	f.p.Found(t.Context(), map[string]string{"uid-1": record, "uid-2": "garbage"})
	if len(reported) != 1 || reported[0] != "uid-1" {
		t.Errorf("notified of %v", reported)
	}
	// Once more: nothing new.
	f.p.Found(t.Context(), map[string]string{"uid-1": record})
	if len(reported) != 1 {
		t.Errorf("notified of %v", reported)
	}
	f.driver.failWith(unsent())
	f.fails(abandoned(options(claim(), class(nil))), provisioner.ProvisioningNoChange, "Unavailable")
	if got := f.driver.created[0].CapacityRange.RequiredBytes; got != 3<<30 {
		t.Errorf("%d bytes were asked for", got)
	}
	if f.p.begunCount() != 1 {
		t.Error("a volume that may exist was forgotten")
	}
}

// The previous leader's request wins, and ends up in the journal.
func TestRecordThatIsFoundWhileTheClaimIsBegun(t *testing.T) {
	for name, found := range map[string]string{"readable": recordOf(t, "3Gi"), "not": "garbage"} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, nil)
			once := sync.OnceFunc(func() { f.p.Found(t.Context(), map[string]string{"uid-1": found}) })
			f.journal.put = func(string, string) error {
				once()
				return nil
			}
			f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "the previous leader has already requested the volume")
			f.wantCalls(0, 0)
			if got := f.journal.records["uid-1"]; !strings.Contains(got, "3221225472") && got != found {
				t.Errorf("the journal has %s", got)
			}
			if name == "not" {
				f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "cannot read")
				return
			}
			f.succeeds(abandoned(options(claim(), class(nil))))
			if got := f.driver.created[0].CapacityRange.RequiredBytes; got != 3<<30 {
				t.Errorf("%d bytes were asked for", got)
			}
		})
	}
}

func TestOwnIntentIsNotReplaced(t *testing.T) {
	f := newFixture(t, nil)
	o := options(claim(), class(nil))
	f.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		f.p.Found(t.Context(), map[string]string{"uid-1": recordOf(t, "3Gi")})
		return nil, answered(codes.Aborted)
	}
	f.fails(o, provisioner.ProvisioningInBackground, "Aborted")
	// Only the request of an abandoned claim is sent as it was recorded.
	f.driver.create, o.Abandoned = nil, true
	f.succeeds(o)
	if !proto.Equal(f.driver.created[0], f.driver.created[1]) {
		t.Errorf("the requests were %v and %v", f.driver.created[0], f.driver.created[1])
	}
}

// This test is for the race detector.
func TestManyAtOnce(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.sources.asked = nil
	var work sync.WaitGroup
	for i := range 8 {
		work.Go(func() {
			for j := range 20 {
				c := claim(func(c *v1.PersistentVolumeClaim) { c.UID = types.UID(fmt.Sprintf("uid-%d-%d", i, j)) })
				in := &intent{Claim: v1.ObjectReference{UID: c.UID}, Request: &csi.CreateVolumeRequest{Name: "n"}, Volume: &v1.PersistentVolume{}, Source: &copyOf("snap").Ref}
				if err := f.p.begin(t.Context(), nil, in); err != nil {
					t.Error(err)
				}
				f.p.Needs(copyOf("snap").Ref)
				f.p.Found(t.Context(), map[string]string{string(c.UID) + "-x": "garbage"})
				if got, err := f.p.intentOf(c); got != in || err != nil {
					t.Errorf("%v, %v", got, err)
				}
				f.p.Settle(c.UID)
			}
		})
	}
	work.Wait()
	f.wantJournal()
	if n := f.p.begunCount(); n != 0 {
		t.Errorf("%d intents are left", n)
	}
}

func (p *Provisioner) begunCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.intents)
}

// The next leader may use another naming scheme.
func TestNameThatAVolumeWasBegunWith(t *testing.T) {
	f := newFixture(t, nil)
	if got := f.p.BegunAs("uid-1"); got != "" {
		t.Errorf("%q before it is begun", got)
	}
	o := options(claim(), class(nil))
	o.PVName = "vol-1"
	f.driver.failWith(answered(codes.Aborted))
	f.fails(o, provisioner.ProvisioningInBackground, "Aborted")
	f.restart()
	if got := f.p.BegunAs("uid-1"); got != "vol-1" {
		t.Errorf("%q in the next process", got)
	}
	f.driver.create = nil
	o.PVName = f.p.BegunAs("uid-1")
	if pv := f.succeeds(o); pv.Name != "vol-1" {
		t.Errorf("PersistentVolume %s", pv.Name)
	}
	f.p.Settle("uid-1")
	if got := f.p.BegunAs("uid-1"); got != "" {
		t.Errorf("%q after it is settled", got)
	}
}
