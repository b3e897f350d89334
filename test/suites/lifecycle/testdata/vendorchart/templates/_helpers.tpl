{{- define "sim.image" -}}
localhost/simdriver:{{ .Values.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* The flags of all sidecars. The short Lease lets a successor take over soon. */ -}}
{{- define "sim.sidecarArgs" -}}
- --csi-address=/csi/csi.sock
- --leader-election={{ .Values.controller.leaderElection }}
- --leader-election-lease-duration=6s
- --leader-election-renew-deadline=5s
- --leader-election-retry-period=1s
- --v=2
{{- end }}
