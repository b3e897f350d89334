package kube

import (
	"context"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

// An informer resumes a watch that just ends, and lists all objects again after an event of the type Error.
func TestBrokenWatchEndsWithoutAnError(t *testing.T) {
	received := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/version" {
			return
		}

		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintln(w, `{"type":"ADDED","object":{"apiVersion":"v1","kind":"Node"}}`)
		_ = http.NewResponseController(w).Flush()

		<-received
		panic(http.ErrAbortHandler)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	config := &rest.Config{Host: server.URL}
	config.CAData = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	ctx, cancel := context.WithCancel(standin.NewContext(t.Context(), standin.Set{API: config}))
	defer cancel()
	clients, err := NewClients(ctx, Config{})
	if err != nil {
		t.Fatal(err)
	}

	nodes, err := clients.Work.CoreV1().Nodes().Watch(ctx, metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	first := <-nodes.ResultChan()
	close(received)

	if next, isOpen := <-nodes.ResultChan(); first.Type != watch.Added || isOpen {
		t.Errorf("the watch has delivered %+v and %+v, want only the Node", first, next)
	}
}
