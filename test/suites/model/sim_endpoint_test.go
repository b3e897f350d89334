package model

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// bufferSize is that of a connection in memory.
const bufferSize = 16 << 10

// loopback is a listener whose clients may read the debug pages.
type loopback struct{ net.Listener }

func (l loopback) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return loopbackConn{conn}, err
}

type loopbackConn struct{ net.Conn }

func (loopbackConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// get reads a page of --http-endpoint. The caller must not hold the world's lock.
func (r *replica) get(page string) ([]byte, error) {
	if r == nil {
		return nil, errors.New("the process does not run")
	}

	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return r.endpoint.DialContext(ctx) }
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}}
	resp, err := client.Get("http://127.0.0.1" + page)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Status, body)
	}
	return body, err
}

// status returns the leader's answer to ha-sidecar status.
func (w *world) status() status.Report {
	w.t.Helper()
	return w.statusOf(w.leader)
}

func (w *world) statusOf(r *replica) (report status.Report) {
	w.t.Helper()
	body, err := r.get(status.Path)
	if err != nil {
		w.t.Fatalf("asking for the status: %v", err)
	}
	check(json.Unmarshal(body, &report))
	return report
}

// forecast returns what ha-sidecar status says of a pod.
func (w *world) forecast(name string) status.Pod {
	w.t.Helper()
	pods := w.status().Pods
	i := slices.IndexFunc(pods, func(pod status.Pod) bool { return pod.Name == name })
	if i < 0 {
		w.t.Fatalf("the status lacks pod %s: %+v", name, pods)
	}
	return pods[i]
}

// wantGauge compares the leader's metric that has the label values.
func (w *world) wantGauge(name string, want float64, labels ...string) {
	w.t.Helper()
	for line := range strings.Lines(string(must(w.leader.get("/metrics")))) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		family, pairs, _ := strings.Cut(series, "{")
		lacks := func(label string) bool { return !strings.Contains(pairs, strconv.Quote(label)) }
		if family == name && !slices.ContainsFunc(labels, lacks) {
			if must(strconv.ParseFloat(value, 64)) != want {
				w.t.Errorf("%s is %s, want %v", series, value, want)
			}
			return
		}
	}
	w.t.Errorf("there is no metric %s%v", name, labels)
}

func TestStatusForecastsThePowerFence(t *testing.T) {
	play(t, setup{}, func(w *world) {
		if got := w.forecast("db-0").DeadNode; got.Way != status.PowerFence {
			t.Errorf("the forecast is %+v", got)
		}
	})
}

func TestNewLeaderDoesNotSayThatAllIsWellBeforeItKnows(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.cut("n1")
		w.do(func() { w.kill(25 * time.Second) })
		w.run(30 * time.Second)
		if in := w.status().Instance; !in.SurveyedAt.IsZero() && len(in.Outages) == 0 {
			t.Error("the report is complete and has no outage, although n1 has been silent for 30s")
		}

		w.run(15 * time.Second)
		if in := w.status().Instance; in.SurveyedAt.IsZero() || len(in.Outages) == 0 {
			t.Errorf("the leader has watched n1 for 20s, and reports %+v", in)
		}
	})
}
