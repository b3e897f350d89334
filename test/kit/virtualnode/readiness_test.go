//go:build integration

package virtualnode

import (
	"net"
	"net/http"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/tools/record"
)

func TestHTTPReadinessProbe(t *testing.T) {
	pod := scriptPod("p", "exec sleep 1000")
	listener, err := net.Listen("tcp", (&podProvider{}).podIP(pod)+":0")
	must(t, err)
	probes := make(chan chan int)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI != "/readyz?a=b" || r.Header.Get("X-Probe") != "yes" {
			t.Errorf("probed %s with %v", r.RequestURI, r.Header)
		}
		reply := make(chan int)
		select {
		case probes <- reply:
			w.WriteHeader(<-reply)
		case <-r.Context().Done():
		}
	})}
	go server.Serve(listener)
	defer server.Close()
	c := &pod.Spec.Containers[0]
	c.Ports = []v1.ContainerPort{{Name: "http", ContainerPort: int32(listener.Addr().(*net.TCPAddr).Port)}}
	c.ReadinessProbe = &v1.Probe{PeriodSeconds: 1, TimeoutSeconds: 600, FailureThreshold: 2, ProbeHandler: v1.ProbeHandler{
		HTTPGet: &v1.HTTPGetAction{Path: "/readyz?a=b", Port: intstr.FromString("http"), HTTPHeaders: []v1.HTTPHeader{{Name: "X-Probe", Value: "yes"}}},
	}}
	r := startAgent(t, fakeConfig(t))
	r.awaitWatches()
	r.createPod(pod)
	reply := <-probes
	for _, step := range []struct {
		code  int
		ready bool
	}{{503, false}, {200, true}, {500, true}, {404, false}} {
		reply <- step.code
		reply = <-probes
		eventually(t, "readiness follows the probe", func() bool { return conditionTrue(&r.pod("p").Status, v1.PodReady) == step.ready })
	}
	reply <- http.StatusOK
}

func TestReadinessProbesThatCannotSucceed(t *testing.T) {
	cfg, events := fakeConfig(t), record.NewFakeRecorder(1000)
	cfg.Recorder = events
	r := startAgent(t, cfg)
	r.awaitWatches()
	for name, handler := range map[string]v1.ProbeHandler{
		"hangs": {Exec: &v1.ExecAction{Command: []string{"sleep", "1000"}}}, "grpc": {GRPC: &v1.GRPCAction{}},
	} {
		pod := scriptPod(name, "exec sleep 1000")
		pod.Spec.Containers[0].ReadinessProbe = &v1.Probe{ProbeHandler: handler, PeriodSeconds: 1}
		r.createPod(pod)
	}
	eventually(t, "the probe times out", func() bool { return len(events.Events) > 0 && strings.Contains(<-events.Events, "deadline exceeded") })
	eventually(t, "the probe is refused", func() bool { return strings.Contains(r.pod("grpc").Status.String(), errProbeKind.Error()) })
}
