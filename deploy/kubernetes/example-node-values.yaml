# The values that deploy/kubernetes/ha-sidecar-node.yaml is rendered with: a driver
# of local storage, with a provisioner on each node.
driver:
  name: local.csi.example.com
  image:
    repository: csi-example-local
    tag: v1.0.0
  args: ["--endpoint=$(CSI_ENDPOINT)", "--node-id=$(NODE_NAME)"]
  # The node plugin mounts volumes.
  securityContext: {privileged: true, allowPrivilegeEscalation: true, capabilities: null}
  volumeMounts:
    - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
    - {name: data, mountPath: /data}
  createCSIDriver: true
  attachRequired: false
  storageCapacity: true
sidecar:
  image: {repository: registry.example.com/ha-sidecar}
  controllers: [provisioner]
provisioner:
  capacity: true
  # Per node.
  workerThreads: 5
  nodeDeployment:
    enabled: true
    maxUnavailable: 10%
priorityClassName: system-node-critical
tolerations:
  - {operator: Exists}
volumes:
  - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
  - {name: data, hostPath: {path: /var/lib/csi-example-local, type: DirectoryOrCreate}}
  - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
extraContainers:
  - name: node-driver-registrar
    image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
    args:
      - --csi-address=/run/csi/socket
      - --kubelet-registration-path=/var/lib/kubelet/plugins/local.csi.example.com/socket
    securityContext:
      allowPrivilegeEscalation: false
      capabilities: {drop: [ALL]}
      readOnlyRootFilesystem: true
    volumeMounts:
      - {name: socket, mountPath: /run/csi}
      - {name: registration, mountPath: /registration}
