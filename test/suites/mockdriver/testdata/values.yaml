# ha-sidecar's chart runs the mock. The mock keeps its volumes in memory, so its only replica serves the node too.
replicas: 1
listenOnPodIP: true
sidecar:
  image: {repository: ha-sidecar}
  controllers: ["*", resizer]
driver:
  name: sim.csi.ha-sidecar.io
  image: {repository: registry.example.com/mockdriver, tag: v1.0.0}
  args: [--name=sim.csi.ha-sidecar.io, --endpoint=$(CSI_ENDPOINT), --endpoint=/plugin/socket]
  createCSIDriver: true
  nativeSidecar: false  # Virtual nodes run none.
  securityContext: {privileged: true, allowPrivilegeEscalation: true}
  volumeMounts:
    - {name: plugin, mountPath: /plugin}
    - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
volumes:
  - name: plugin
    hostPath: {path: /var/lib/kubelet/plugins/sim.csi.ha-sidecar.io, type: DirectoryOrCreate}
  - name: kubelet
    hostPath: {path: /var/lib/kubelet}
