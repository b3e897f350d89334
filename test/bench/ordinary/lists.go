package main

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
)

// largeResources are those whose lists are expensive in a large cluster.
var largeResources = []string{"nodes", "pods", "persistentvolumeclaims", "persistentvolumes", "volumeattachments"}

// countFullLists returns how often a replica has asked for all objects of one of largeResources.
func countFullLists(auditLog, replica string) (count int, _ error) {
	log, err := os.ReadFile(auditLog)
	if err != nil {
		return 0, err
	}

	agent := []byte(`"userAgent":"` + replica + "/")
	for line := range bytes.Lines(log) {
		// The last line may be incomplete.
		var q audit.Request
		if bytes.Contains(line, agent) && json.Unmarshal(line, &q) == nil && isFullList(q) {
			count++
		}
	}
	return count, nil
}

// isFullList reports whether the request begins a list, or is a watch that first sends all objects.
func isFullList(q audit.Request) bool {
	if q.ObjectRef == nil || !slices.Contains(largeResources, q.ObjectRef.Resource) {
		return false
	}

	if q.Verb == "watch" {
		return q.Stage == "ResponseStarted" && strings.Contains(q.URI, "sendInitialEvents=true")
	}
	return q.Verb == "list" && !strings.Contains(q.URI, "continue=") && !strings.Contains(q.URI, "Selector=")
}
