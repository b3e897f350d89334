{{- range $kind, $ids := dict "mon" (list "a" "b" "c") "osd" (list "0" "1" "2") "mgr" (list "a" "b") "mds" (list "a" "b") }}
{{- range $i, $id := $ids }}
{{- $tied := has $kind (list "mon" "osd") }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: rook-ceph-{{ $kind }}-{{ $id }}}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: rook-ceph-{{ $kind }}, ceph_daemon_id: "{{ $id }}"}
  template:
    metadata:
      labels: {app: rook-ceph-{{ $kind }}, ceph_daemon_id: "{{ $id }}", ceph_daemon_type: {{ $kind }}, rook_cluster: rook-ceph}
    spec:
      {{- if $tied }}
      nodeSelector: {kubernetes.io/hostname: node-{{ add1 $i }}}
      {{- else }}
      affinity: {{ include "apart" (print "rook-ceph-" $kind) }}
      {{- end }}
      tolerations:
        {{- if not $tied }}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}
        {{- end }}
        {{- range concat (dig "placement" "all" "tolerations" list $.Values.spec) (dig "placement" $kind "tolerations" list $.Values.spec) }}
        - {{ toJson . }}
        {{- end }}
      containers:
        - name: {{ $kind }}
          {{- include "container" (list "{name: data, mountPath: /var/lib/rook}" "{name: keyring, mountPath: /etc/ceph, readOnly: true}" "{name: tmp, mountPath: /tmp}") | nindent 10 }}
          securityContext: {privileged: {{ eq $kind "mon" }}}
          command:
            - sh
            - -ec
            - |
              address=$POD_IP data=/var/lib/rook/{{ $kind }}.{{ $id }}
              {{- if eq $kind "mon" }}
              # A fixed second address stands for the monitor's Service.
              address=10.78.{{ add1 $i }}.200
              busybox ip address replace $address/24 dev eth0
              busybox arping -U -c 1 -I eth0 $address &
              # A monitor may not accept a peer that has returned until its old connection ends, which can take minutes.
              echo 6 >/proc/sys/net/ipv4/tcp_retries2
              if [ ! -e $data ]; then
                monmaptool --create --clobber --fsid `ceph-conf fsid` --enable-all-features /tmp/monmap
                {{- range $j, $name := $ids }} --addv {{ $name }} '[v2:10.78.{{ add1 $j }}.200:3300]'{{ end }}
                ceph-mon --mkfs -i {{ $id }} --monmap /tmp/monmap
              fi
              {{- else if eq $kind "osd" }}
              if [ ! -e $data/ready ]; then
                uuid=00000000-0000-4000-8000-00000000000{{ $id }}
                mkdir -p $data
                ceph osd new $uuid {{ $id }}
                ceph-osd --mkfs -i {{ $id }} --osd-uuid $uuid
              fi
              {{- end }}
              exec ceph-{{ $kind }} -d -i {{ $id }} --public-addr=$address --crush-location="root=default host=$NODE_NAME"
      volumes:
        - {{ include "usr" $ }}
        - {name: data, hostPath: {path: /var/lib/rook, type: DirectoryOrCreate}}
        - {name: keyring, hostPath: {path: {{ $.Values.root }}/etc/ceph, type: Directory}}
        - {name: tmp, emptyDir: {}}
{{- end }}
{{- end }}
