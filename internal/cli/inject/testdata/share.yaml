# A driver without attachments, as kubectl get prints it. Its sidecars are in the driver's image, and elect no leader.
apiVersion: v1
kind: List
items:
- apiVersion: storage.k8s.io/v1
  kind: CSIDriver
  metadata: {name: share.example.com}
  spec: {attachRequired: false}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: share-controller, namespace: storage}
  spec:
    selector:
      matchLabels: {app: share}
    strategy:
      type: RollingUpdate
      rollingUpdate: {maxSurge: 25%, maxUnavailable: 25%}
    template:
      metadata:
        labels: {app: share}
      spec:
        hostNetwork: true
        serviceAccountName: share
        securityContext: {runAsUser: 1000}
        initContainers:
        - name: resizer
          restartPolicy: Always
          image: registry.example.com/share:0.4.0
          command: [/csi-resizer, --csi-address, "unix:///sockets/socket"]
          volumeMounts: [{name: socket, mountPath: /sockets}]
        containers:
        - name: provisioner
          image: registry.example.com/share:0.4.0
        - name: volumes
          image: registry.example.com/share:0.4.0
          command: [/csi-provisioner]
          volumeMounts: [{name: socket, mountPath: /run/csi}]
        volumes:
        - {name: socket, emptyDir: {}}
