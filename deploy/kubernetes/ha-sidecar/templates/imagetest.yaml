{{- /*
Runs ha-sidecar's image before the user changes the driver. Most controllers stop their old pod first, so an image that
cannot be pulled, or that does not know a flag, would take the driver down. Helm 3 and 4 both wait for a hook.
*/}}
{{- $test := .Values.deployment.imageTest | default dict }}
{{- if and .Values.deployment.injected (ne (toString $test.enabled) "false") }}
{{- $image := include "ha-sidecar.ownImage" . }}
{{- $args := $test.args | default list }}
{{- if not (include "ha-sidecar.imageRuns" (dict "namespace" .Release.Namespace "image" $image "args" $args)) }}
{{- $driverPods := include "ha-sidecar.readyPodsOfDriver" . | fromJsonArray }}
{{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-image-test
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.hookMetadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
spec:
  activeDeadlineSeconds: {{ $test.timeoutSeconds | default 180 | int64 }}
  # The first pod may get a node that has died, but is still Ready.
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "ha-sidecar.jobPodMetadata" . | nindent 6 }}
    spec:
      restartPolicy: Never
      # No kubelet on a dead node would confirm the deletion, and the Job ends only once its pods are gone.
      terminationGracePeriodSeconds: 0
      automountServiceAccountToken: false
      {{- $placement := include "ha-sidecar.driverPlacement" . | fromJson }}
      nodeSelector: {{ toJson $placement.nodeSelector }}
      tolerations: {{ include "ha-sidecar.imageTestTolerations" . }}
      {{- with $driverPods }}
      # The account may have pull secrets.
      serviceAccountName: {{ include "ha-sidecar.serviceAccountName" $ }}
      # The driver's next pod will probably run on one of these nodes.
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range slice . 0 (min 10 (len .) | int) }}
            - {weight: 100, preference: {matchFields: [{key: metadata.name, operator: In, values: [{{ quote .nodeName }}]}]}}
            {{- end }}
      {{- end }}
      {{- with include "ha-sidecar.pullSecrets" . | fromJsonArray }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: image-test
          image: {{ $image }}
          imagePullPolicy: {{ .Values.sidecar.image.pullPolicy }}
          # With --help, ha-sidecar checks its flags and exits.
          args: {{ append $args "--help" | toJson }}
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
{{- end }}
