package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const kubeconfigPath = "/etc/kubeconfig"

// apiServer is the little that a node monitor needs of one: a Node, a CSINode, and no VolumeAttachment.
// It records what the monitors report.
type apiServer struct {
	began time.Time

	mu sync.Mutex
	// holds and reported have the Node's and the CSINode's annotations.
	holds    map[string]volume.HoldRecord
	reported map[string]volume.NodeReport
	// changes has the reports of each volume, with times since began.
	changes map[volume.Handle][]report
}

func serveAPI(ctx context.Context) (*apiServer, error) {
	a := &apiServer{began: time.Now(), holds: map[string]volume.HoldRecord{}, reported: map[string]volume.NodeReport{}, changes: map[volume.Handle][]report{}}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("starting the API server: %w", err)
	}
	mux := http.NewServeMux()
	handle := func(pattern, apiVersion, kind string, annotations func(*http.Request) (map[string]string, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			object := metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: apiVersion, Kind: kind}}
			var err error
			if object.Annotations, err = annotations(r); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(object) // the monitor logs a broken reply
		})
	}
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) })
	handle("GET /api/v1/nodes/node", "v1", "Node", a.encodeHolds)
	handle("/apis/storage.k8s.io/v1/csinodes/node", "storage.k8s.io/v1", "CSINode", a.recordPatch)
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func() { fmt.Println("the API server has ended:", server.Serve(listener)) }()
	return a, os.WriteFile(kubeconfigPath, fmt.Appendf(nil,
		"{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: 'http://%s'}}], apiVersion: v1, kind: Config}", listener.Addr()), 0o600)
}

// hold marks the volume as fenced.
func (a *apiServer) hold(driver, name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := volume.HoldKey(driver)
	held := volume.HeldVolume{PV: name, Handle: volume.Handle(name), Fenced: true}
	a.holds[key] = volume.HoldRecord{Time: metav1.NewTime(a.began), Volumes: append(a.holds[key].Volumes, held)}
}

func (a *apiServer) encodeHolds(*http.Request) (annotations map[string]string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	annotations = map[string]string{}
	for key, record := range a.holds {
		value, encodeErr := record.Encode()
		annotations[key], err = value, errors.Join(err, encodeErr)
	}
	return annotations, err
}

// recordPatch returns no annotations: no monitor in the guest has a predecessor.
func (a *apiServer) recordPatch(r *http.Request) (map[string]string, error) {
	if r.Method != http.MethodPatch {
		return nil, nil
	}
	var patch metav1.PartialObjectMetadata
	if err := json.NewDecoder(r.Body).Decode(&patch); err != nil {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, value := range patch.Annotations {
		next, err := volume.ParseNodeReport(value)
		if err != nil {
			return nil, err
		}
		before, after := statesIn(a.reported[key]), statesIn(next)
		for handle, r := range before {
			if _, ok := after[handle]; !ok && r.failing() {
				after[handle] = report{Reason: withdrawn}
			}
		}
		for handle, r := range after {
			if r.Reason != before[handle].Reason {
				r.At = time.Since(a.began)
				a.changes[handle] = append(a.changes[handle], r)
			}
		}
		a.reported[key] = next
	}
	return nil, nil
}

// statesIn has what a report says of each volume. What it says of a fenced volume counts most.
func statesIn(r volume.NodeReport) map[volume.Handle]report {
	states := map[volume.Handle]report{}
	for _, v := range r.Volumes {
		for _, handle := range v.Handles {
			states[handle] = report{Reason: recovered}
			if c := v.Condition; c != nil {
				states[handle] = report{Reason: c.Reason, Message: string(c.Kind) + ": " + c.Message}
			}
		}
	}
	for _, v := range r.NotClean {
		states[v.Handle] = report{Reason: notClean, Message: v.Message}
	}
	for _, v := range r.Clean {
		states[v.Handle] = report{Reason: clean}
	}
	return states
}

func (a *apiServer) hasReported(driver string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.reported[volume.NodeReportKey(driver)]
	return ok
}

// forgetReport lets hasReported wait for the driver's next monitor.
func (a *apiServer) forgetReport(driver string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.reported, volume.NodeReportKey(driver))
}

// history returns the volume's reports, with times since its fault.
func (a *apiServer) history(name string, faultAt time.Time) (reports []report) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.changes[volume.Handle(name)] {
		r.At -= faultAt.Sub(a.began)
		reports = append(reports, r)
	}
	return reports
}
