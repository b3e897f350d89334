package history

import (
	"encoding/json"
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// dataKey has format version 1, which is a JSON list of status.PastOutage. A later format gets a key of its own.
const dataKey = "outages.v1.json"

// ConfigMapName names the ConfigMap of the installation that has a Lease. Both are in one namespace.
func ConfigMapName(lease string) string { return lease + "-history" }

// Decode returns the outages in a ConfigMap, the oldest first.
func Decode(cm *v1.ConfigMap) (outages []status.PastOutage, _ error) {
	value, found := cm.Data[dataKey]
	if !found {
		return nil, nil
	}

	if err := json.Unmarshal([]byte(value), &outages); err != nil {
		return nil, fmt.Errorf("ConfigMap %s/%s is damaged, so delete it to begin a new history: %w", cm.Namespace, cm.Name, err)
	}
	return outages, nil
}

// withOutages returns a copy of a ConfigMap that has these outages, and keeps its other keys.
func withOutages(cm *v1.ConfigMap, outages []status.PastOutage) (*v1.ConfigMap, error) {
	value, err := json.Marshal(outages)
	if err != nil {
		return nil, fmt.Errorf("encoding the history: %w", err)
	}

	cm = cm.DeepCopy()
	if cm.Data == nil {
		cm.Data = map[string]string{}
	}
	cm.Data[dataKey] = string(value)
	return cm, nil
}
