{{- if .Values.driver.createCSIDriver }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ include "ha-sidecar.driverName" . }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  attachRequired: {{ .Values.driver.attachRequired }}
  {{- if .Values.driver.storageCapacity }}
  storageCapacity: true
  {{- end }}
{{- end }}
