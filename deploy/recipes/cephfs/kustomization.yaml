# The chart has no value for the fence's socket. Apply this to its output, saved as rendered.yaml. See docs/sidecar/ceph.md.
resources: [rendered.yaml]
patches:
  - target: {kind: Deployment}
    patch: |
      - {op: test, path: /spec/template/spec/containers/0/name, value: csi-cephfsplugin}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--csi-addons-endpoint=unix:///csi/csi-addons.sock"}
