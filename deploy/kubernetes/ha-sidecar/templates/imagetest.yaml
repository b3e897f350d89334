{{- /*
Runs ha-sidecar's image before the user changes the driver. Most controllers stop their old pod first, so an image that
cannot be pulled, or that does not know a flag, would take the driver down. Helm 3 and 4 both wait for a hook.
*/}}
{{- $test := .Values.deployment.imageTest | default dict }}
{{- if and .Values.deployment.injected (ne (toString $test.enabled) "false") }}
{{- $account := include "ha-sidecar.serviceAccountName" . }}
{{- $driverPod := dict }}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $isLinux := ne (dig "nodeSelector" "kubernetes.io/os" "" $pod.spec) "windows" }}
{{- if and (eq (toString $pod.spec.serviceAccountName) $account) $isLinux (not $pod.metadata.deletionTimestamp) }}
{{- range ($pod.status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $driverPod = $pod }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-image-test
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
spec:
  activeDeadlineSeconds: {{ $test.timeoutSeconds | default 180 | int64 }}
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- /* A proxy of a service mesh would keep the Job from ending. */}}
        {{- include "ha-sidecar.userLabels" (dict "root" . "labels" (dict "sidecar.istio.io/inject" "false")) | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- if $driverPod }}
      # A node on which the driver works, and the account that may have its pull secrets.
      nodeName: {{ quote $driverPod.spec.nodeName }}
      serviceAccountName: {{ quote $account }}
      tolerations: [{operator: Exists}]
      {{- else }}
      nodeSelector: {{ merge dict (.Values.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toJson }}
      {{- $usual := list (dict "key" "node-role.kubernetes.io/control-plane" "operator" "Exists") (dict "key" "CriticalAddonsOnly" "operator" "Exists") }}
      tolerations: {{ concat (.Values.tolerations | default list) $usual | toJson }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: image-test
          image: {{ include "ha-sidecar.image" (dict "image" .Values.sidecar.image "tag" .Chart.AppVersion "name" "sidecar.image") }}
          imagePullPolicy: {{ .Values.sidecar.image.pullPolicy }}
          # With --help, ha-sidecar reads its flags and exits.
          args: {{ append ($test.args | default list) "--help" | toJson }}
          resources: {{ toJson .Values.sidecar.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            runAsNonRoot: true
            {{- if not (include "ha-sidecar.openshift" .) }}
            runAsUser: 65532
            {{- end }}
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
{{- end }}
