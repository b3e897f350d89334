//go:build integration

package provision

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Runs the commands from the docs. The first binds restored volumes to their claims, and the second
// deletes the rest.
func TestDocumentedRestoreCommands(t *testing.T) {
	s := serialTest(t)
	s.createClass()
	var claims []*v1.PersistentVolumeClaim
	for _, suffix := range []string{"-a", "-b", "-unwanted"} {
		name := s.name + suffix
		id, err := s.Driver.CreateVolume(s.ctx, name, 1<<30)
		s.must(err)
		s.restorePV(name, id)
		s.awaitEvent(name, provisioner.ReasonVolumeDeleteRefused, "may come from a backup")
		if suffix != "-unwanted" {
			claims = append(claims, s.createClaim(suffix, exported(name)))
		}
	}
	bind, discard := s.commands("sidecar/operations.md", "## Restore a cluster")
	s.run(bind)
	for _, claim := range claims {
		s.awaitBound(claim)
	}
	s.run(discard)
	s.await("the unwanted volume is gone", func() bool { return s.pv(s.name+"-unwanted") == nil })
	for _, claim := range claims {
		s.awaitBound(claim)
		s.deleteClaim(claim)
		s.await("volume and PersistentVolume are gone", func() bool { return s.pv(claim.Name) == nil })
	}
}

// exported makes a claim look like a bound claim exported by kubectl.
func exported(pv string) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) {
		c.Spec.VolumeName, c.Annotations = pv, map[string]string{"pv.kubernetes.io/bind-completed": "yes"}
	}
}

// commands returns the two code blocks in a section of the docs.
func (s *scenario) commands(page, section string) (first, second string) {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../docs", page))
	s.must(err)
	_, after, _ := strings.Cut(string(text), section+"\n")
	after, _, _ = strings.Cut(after, "\n## ")
	blocks := strings.Split(after, "```\n")
	if len(blocks) != 5 {
		s.t.Fatalf("%s has %d parts in section %s", page, len(blocks), section)
	}
	return blocks[1], blocks[3]
}

// run runs shell commands with kubectl pointing to the cluster.
func (s *scenario) run(commands string) {
	s.t.Helper()
	program, err := rig.Program("localcluster")
	s.must(err)
	dir := s.t.TempDir()
	s.must(os.WriteFile(filepath.Join(dir, "kubectl"), fmt.Appendf(nil, "#!/bin/sh\nexec %q kubectl \"$@\"\n", program), 0o700))
	cmd := exec.CommandContext(s.ctx, "bash", "-c", commands)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+s.Cluster.Kubeconfig(), "PATH="+dir+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", commands, err, out)
	}
}

// restorePV creates a PersistentVolume as if from a backup, with a stale UID in claimRef.
func (s *scenario) restorePV(name, id string) {
	s.t.Helper()
	_, err := s.Client.CoreV1().PersistentVolumes().Create(s.ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{
			provisioner.AnnotationProvisionedBy: rig.Driver, provisioner.AnnotationClaimed: "2026-01-01T00:00:00Z",
		}},
		Spec: v1.PersistentVolumeSpec{
			StorageClassName: s.name, Capacity: storage("1Gi"), AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
			ClaimRef: &v1.ObjectReference{
				APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: rig.Namespace, Name: name, UID: "0a0a0a0a-1111-2222-3333-444444444444",
			},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: rig.Driver, VolumeHandle: id}},
		},
	}, metav1.CreateOptions{})
	s.must(err)
}
