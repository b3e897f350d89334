apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-addons-controller-manager}
spec:
  replicas: 2
  selector:
    matchLabels: {app: csi-addons}
  template:
    metadata:
      labels: {app: csi-addons, app.kubernetes.io/name: csi-addons}
    spec:
      serviceAccountName: csi
      affinity: {{ include "apart" "csi-addons" }}
      containers:
        - name: manager
          command: [csi-addons-manager]
          args: [--namespace=rook-ceph, --leader-elect]
          {{- include "container" list | nindent 10 }}
      volumes:
        - {{ include "usr" . }}
