package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const (
	// Kubectl is the one program that is no component.
	Kubectl = "kubectl"
	// ProgramsVariable is the environment variable that names the folder of Programs.
	ProgramsVariable = "LOCALCLUSTER_PROGRAMS"
)

// Programs lists what localcluster takes from a folder, so that it can run any version of Kubernetes.
var Programs = []string{APIServer, ControllerManager, Scheduler, Kubectl}

// FindProgram returns the path of one of Programs.
func FindProgram(name string) (string, error) {
	folder := os.Getenv(ProgramsVariable)
	if folder == "" {
		self, err := os.Executable()
		if err != nil {
			return "", fmt.Errorf("looking for %s: %w", name, err)
		}
		folder = filepath.Join(filepath.Dir(self), "kubernetes")
	}
	// A path without a slash would be searched on the PATH.
	path, err := exec.LookPath(folder + string(filepath.Separator) + name)
	if err != nil {
		return "", fmt.Errorf("looking for %s: %w; run make build, or set %s to a folder with %v", name, err, ProgramsVariable, Programs)
	}
	return path, nil
}
