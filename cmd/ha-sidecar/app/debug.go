package app

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/pprof"
	"strings"
	"sync/atomic"

	"github.com/ha-sidecar/ha-sidecar/internal/base/httpserver"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// debug serves the controllers' state as JSON on the loopback interface.
type debug struct {
	elect    *election
	built    atomic.Pointer[controllers]
	reporter atomic.Pointer[reporter]
}

func (d *debug) register(srv *httpserver.Server) {
	srv.HandleLocal("/debug/{$}", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintln(w, strings.Join(debugPaths(), "\n"))
	}))
	srv.HandleLocal("/debug/leader", http.HandlerFunc(d.leader))
	srv.HandleLocal(status.Path, http.HandlerFunc(d.serveStatus))
	for _, row := range controllerTable {
		if row.debugPage != nil {
			srv.HandleLocal(row.debugPath, d.page(row.debugPage))
		}
	}
}

func debugPaths() []string {
	paths := []string{status.Path, "/debug/leader"}
	for _, row := range controllerTable {
		if row.debugPage != nil {
			paths = append(paths, row.debugPath)
		}
	}
	return paths
}

func (d *debug) leader(w http.ResponseWriter, _ *http.Request) {
	if d.elect.IsLeader() {
		_, _ = w.Write([]byte("leads\n"))
		return
	}
	_, _ = w.Write([]byte("waits: " + whyNotLeader(d.elect) + "\n"))
}

const notBuilt = "the controllers are not created yet: waiting for the driver or the API server"

// errDisabled is returned by the debug page of a disabled controller.
var errDisabled = errors.New("this controller is not enabled: see --controllers and --failover-mode")

// errBadFilter is returned by a debug page whose query cannot be used.
var errBadFilter = errors.New("invalid filter")

// page serves the result of show, and whether this process leads: a standby's state is incomplete and
// stale.
func (d *debug) page(show func(*controllers, *http.Request) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		built := d.built.Load()
		if built == nil {
			http.Error(w, notBuilt, http.StatusServiceUnavailable)
			return
		}

		content, err := show(built, r)
		switch {
		case errors.Is(err, errDisabled):
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		case errors.Is(err, errBadFilter):
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		case err != nil && !d.elect.IsLeader():
			http.Error(w, err.Error()+": this replica does not lead, see /debug/leader", http.StatusServiceUnavailable)
			return
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}

		body, err := json.MarshalIndent(struct {
			Leads   bool `json:"leads"`
			Content any  `json:"content"`
		}{d.elect.IsLeader(), content}, "", "  ")
		if err != nil {
			http.Error(w, fmt.Sprintf("encoding the page: %v", err), http.StatusInternalServerError)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(append(body, '\n'))
	})
}

// pprofPath is where `go tool pprof` expects profiles.
const pprofPath = "/debug/pprof/"

// registerProfiles serves profiles to this host only, because they expose the process's memory.
func registerProfiles(srv *httpserver.Server) {
	for name, h := range map[string]http.HandlerFunc{
		"": pprof.Index, "cmdline": pprof.Cmdline, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
	} {
		srv.HandleLocal(pprofPath+name, h)
	}
}
