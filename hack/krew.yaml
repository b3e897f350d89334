# The head of the plugin's manifest for krew. release.sh fills it in, and appends the platforms.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: ha-sidecar
spec:
  version: "@VERSION@"
  homepage: "@HOME@"
  shortDescription: Show which stateful pods would fail over
  description: |
    Asks ha-sidecar which stateful pods it would move if their node died or
    lost its storage now, what keeps the others from moving, and what is set up
    wrongly. It also proposes the settings for an install, puts the sidecar into
    a CSI driver's manifests, tests a storage fence, and
    confirms that a machine is off.
  caveats: |
    For status, ha-sidecar must run in the cluster. You need permission to list
    Leases, and to list and port-forward to the pods in ha-sidecar's namespace.
  platforms:
