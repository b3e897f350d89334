package cephnode

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
)

const (
	kubeconfigPath = "/etc/kubeconfig"
	kubeconfig     = `apiVersion: v1
kind: Config
current-context: guest
contexts: [{name: guest, context: {cluster: guest}}]
clusters: [{name: guest, cluster: {server: %q}}]
`
)

// monitor runs "ha-sidecar node-monitor" with its default settings. Node documents its methods.
type monitor struct {
	ctx           context.Context
	node, csiNode *object

	mu    sync.Mutex
	cmd   *exec.Cmd
	ended <-chan struct{}
}

// newMonitor serves the node's objects on loopback, so a lost path to Ceph does not affect them. The node has no
// VolumeAttachment.
func newMonitor(s *guestos.Script) *monitor {
	m := &monitor{
		ctx:     s.Ctx,
		node:    &object{kind: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, key: volume.HoldKey(driver)},
		csiNode: &object{kind: metav1.TypeMeta{APIVersion: "storage.k8s.io/v1", Kind: "CSINode"}, key: volume.NodeReportKey(driver)},
	}
	mux := http.NewServeMux()
	mux.Handle("GET /version", &object{})
	mux.Handle("GET /api/v1/nodes/node", m.node)
	mux.Handle("/apis/storage.k8s.io/v1/csinodes/node", m.csiNode)
	s.Write(kubeconfigPath, fmt.Sprintf(kubeconfig, httptest.NewServer(mux).URL))
	return m
}

func (m *monitor) Start(bool, *bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &guestos.Script{Ctx: m.ctx, Name: "monitor"}
	if m.cmd != nil {
		s.Check(m.cmd.Process.Kill())
		<-m.ended
	}
	previous := m.csiNode.get()
	m.cmd = container(m.ctx, "exec ha-sidecar node-monitor --node-name=node --driver-name="+driver+" --kubeconfig="+kubeconfigPath)
	m.ended = s.Start(m.cmd)
	s.Await("the monitor's first report", func() bool { return m.csiNode.get() != previous })
	return s.Err
}

func (m *monitor) Hold(volumes []miniceph.Volume, _ *bool) error {
	record := volume.HoldRecord{Time: metav1.Now()}
	for _, v := range volumes {
		record.Volumes = append(record.Volumes, volume.HeldVolume{PV: v.Name, Handle: volume.Handle(v.Name), Fenced: true})
	}
	value, err := record.Encode()
	m.node.set(value)
	return err
}

func (m *monitor) Report(_ bool, value *string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.ended:
		return errors.New("the node monitor has ended")
	default:
		*value = m.csiNode.get()
		return nil
	}
}

// object is a Kubernetes object that has nothing but one annotation. Each change of it is printed on the console.
type object struct {
	kind metav1.TypeMeta
	key  string

	mu    sync.Mutex
	value string
}

func (o *object) get() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.value
}

func (o *object) set(value string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.value = value
	(&guestos.Script{Name: o.kind.Kind}).Logf("%s", value)
}

func (o *object) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body := metav1.PartialObjectMetadata{TypeMeta: o.kind}
	if r.Method == http.MethodPatch {
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		o.set(body.Annotations[o.key])
	}
	if value := o.get(); value != "" {
		body.Annotations = map[string]string{o.key: value}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(body) // The monitor logs a broken reply.
}
