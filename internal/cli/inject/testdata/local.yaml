# A driver with one provisioner on each node, and no namespace.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: local.example.com}
spec: {attachRequired: false}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: local}
spec:
  selector:
    matchLabels: {app: local}
  template:
    metadata:
      labels: {app: local}
    spec:
      serviceAccountName: local
      tolerations: [{operator: Exists}]
      containers:
        - name: external-provisioner
          image: registry.example.com/csi-provisioner:v3.6.0
          args: [--leader-election, --leader-election=false, --node-deployment, "--feature-gates=HonorPVReclaimPolicy=true,Topology=true", --enable-capacity]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: spec.nodeName}}}]
          securityContext: {privileged: true}
          volumeMounts: [{name: socket, mountPath: /run/csi}]
        - name: external-resizer
          image: registry.example.com/csi-resizer:v1.9.0
          args: [--leader-election]
          volumeMounts: [{name: socket, mountPath: /run/csi}]
      volumes:
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/local.example.com}}
        - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry}}
