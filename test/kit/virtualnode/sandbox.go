package virtualnode

import (
	"fmt"
	"os"
	"path/filepath"

	"k8s.io/apimachinery/pkg/types"
)

// sandboxFile, in a pod's directory, has the ID of the boot in which the pod's volumes were last mounted. Like a
// kubelet's sandbox, it is valid after a restart of the agent, and not after a reboot.
const sandboxFile = "sandbox"

func (p *podProvider) sandboxPath(pod types.UID) string {
	return filepath.Join(p.cfg.RootDir, "pods", string(pod), sandboxFile)
}

// hasSandbox reports whether the pod's volumes have been mounted in this boot.
func (p *podProvider) hasSandbox(pod types.UID) bool {
	boot, err := os.ReadFile(p.sandboxPath(pod))
	return err == nil && string(boot) == p.bootID
}

// recordSandbox records that the pod's volumes are mounted.
func (p *podProvider) recordSandbox(pod types.UID) error {
	if p.hasSandbox(pod) {
		return nil
	}

	if err := os.WriteFile(p.sandboxPath(pod), []byte(p.bootID), 0o600); err != nil {
		return fmt.Errorf("recording the pod's sandbox: %w", err)
	}
	return nil
}
