# Makes "kubectl ha-sidecar inject" a post-renderer of Helm 4: see docs/sidecar/inject.md.
apiVersion: v1
type: postrenderer/v1
name: ha-sidecar
version: 1.0.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: kubectl-ha_sidecar
      args: [inject]
