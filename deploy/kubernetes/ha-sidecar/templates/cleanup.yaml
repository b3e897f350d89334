{{- /*
Runs "ha-sidecar cleanup" once the replicas have lost their rights, and so can begin no other fence and change no
other toleration. helm template looks nothing up and by default renders none of this: applied as a plain manifest, the Job
would run beside a leader.
*/}}
{{- if include "ha-sidecar.cleansUp" . }}
{{- $cluster := include "ha-sidecar.cluster" . }}
{{- $hook := ternary "post-upgrade,post-rollback" "post-delete" (eq (include "ha-sidecar.mode" .) "off") }}
{{- $name := printf "%s-cleanup" (include "ha-sidecar.fullname" . | trunc 55 | trimSuffix "-") }}
{{- $role := printf "%s-cleanup" (include "ha-sidecar.sharedName" .) }}
{{- $annotations := dict "helm.sh/hook" $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $restores := include "ha-sidecar.mayLimitPodPatches" . }}
{{- if $restores }}
# The weight has Helm create the policy before the role, and stop if it cannot.
{{ include "ha-sidecar.tolerationPolicy" (dict "root" . "part" "cleanup" "account" $name "mayRemove" false "shared" false
  "hook" (merge (dict "helm.sh/hook-weight" "-1") $annotations)) }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list{{ if $restores }}, patch{{ end }}]
  {{- if $cluster }}
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [get, list, patch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-keep-off]
    verbs: [get, delete]
  {{- end }}
  {{- if include "ha-sidecar.openshift" . }}
  {{- include "ha-sidecar.podSCC" . | include "ha-sidecar.sccRule" | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" (merge (dict "helm.sh/hook-weight" "1") $annotations)) | nindent 2 }}
spec:
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- include "ha-sidecar.jobPodMetadata" . | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      securityContext:
        {{- include "ha-sidecar.securityContext" .Values.podSecurityContext | nindent 8 }}
      {{- range $field, $value := include "ha-sidecar.cleanupPlacement" . | fromJson }}
      {{- with $value }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
      containers:
        - name: cleanup
          image: {{ include "ha-sidecar.ownImage" . }}
          imagePullPolicy: {{ .Values.sidecar.image.pullPolicy }}
          {{- if $cluster }}
          args: [cleanup, --namespace={{ .Release.Namespace }}]
          {{- else }}
          args: [cleanup, --driver-name={{ include "ha-sidecar.driverName" . }}]
          {{- end }}
          resources: {{ toJson .Values.sidecar.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
{{- end }}
