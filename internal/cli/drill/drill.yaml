# The workload of "kubectl ha-sidecar drill", which puts your StorageClass into the last line.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drill
  annotations: {ha-sidecar.io/failover: enabled}
spec:
  serviceName: drill
  selector:
    matchLabels: {app: drill}
  template:
    metadata:
      labels: {app: drill}
    spec:
      terminationGracePeriodSeconds: 1
      # The pod meets the Pod Security level restricted. On OpenShift, remove runAsUser and fsGroup.
      # If it logs "Permission denied", your driver ignores fsGroup: choose a user who may write to the volume.
      # For root, also remove runAsNonRoot.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: writer
          image: docker.io/library/busybox:1.37
          command: [sh, -c, 'while echo "$NODE" >> /data/log && sync /data/log; do sleep 1; done']
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
        storageClassName: my-class
