# The chart replaces $job, and gives each alert a runbook_url and the labels namespace, job and driver.
#
# One Prometheus may have the same job of several clusters. So each aggregation and each join begins with the label
# cluster, which the chart replaces by monitoring.prometheusRule.clusterLabel. Series without that label are one cluster.
#
# Most gauges exist only on the leader, and a new leader needs time to fill them. max_over_time or keep_firing_for
# bridges that gap, so that a change of leader neither resolves an alert nor starts its "for" again.
#
# An alert is critical if a person must look now. HASidecarPodDown pages for an outage, so its causes are warnings.
# None has the severity info, which kube-prometheus-stack suppresses unless a more severe alert fires too.
groups:
  - name: ha-sidecar.replicas
    rules:
      # absent cannot name a cluster, so the first line finds the clusters by their recent targets. It leaves out the series
      # from before they got the label, which would look like a cluster without a leader.
      - alert: HASidecarNoLeader
        expr: |-
          max by (cluster) (max_over_time(up{job="$job", cluster!=""}[6h])) unless on (cluster) ha_sidecar_acting{job="$job"} == 1
          or on () absent(ha_sidecar_acting{job="$job"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No replica of ha-sidecar runs its controllers.
          description: No pod is moved, and a sidecar provisions and attaches nothing. The pods are down, are not scraped, or wait for a lease that another sidecar holds.
      - alert: HASidecarNoStandby
        expr: count by (cluster) (ha_sidecar_acting{job="$job"} unless ha_sidecar_csi_connected{job="$job"} == 0) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Only one replica of ha-sidecar works.
          description: If the node of that replica fails, no other replica moves its pods.
      - alert: HASidecarNodeProvisionerDown
        expr: max by (cluster, node) (up{job="$job"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The provisioner of a node does not respond.
          description: No volume is created or deleted on node {{ $labels.node }}.
      - alert: HASidecarDriverDisconnected
        expr: max by (cluster, pod) (ha_sidecar_csi_connected{job="$job"} == 0 and ha_sidecar_acting{job="$job"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: ha-sidecar cannot reach its CSI driver.
          description: Pod {{ $labels.pod }} runs the controllers, but cannot provision, attach or fence volumes.
      - alert: HASidecarPanics
        expr: increase(sum by (cluster, pod) ({__name__=~"ha_sidecar_.+_panics_total", job="$job"})[30m:1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: ha-sidecar has hit a bug.
          description: Pod {{ $labels.pod }} recovered from a panic, and retries the work. Its log has the stack.

  - name: ha-sidecar.failures
    rules:
      - alert: HASidecarMoveRefused
        expr: max by (cluster, reason) (max_over_time(ha_sidecar_failover_answers{job="$job", action="refuse", reason!~"DaemonSetPod|MirrorPod"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Pods stay on a failed node or volume.
          description: ha-sidecar refuses to move them, for the reason {{ $labels.reason }}. They stay until you remove the cause.
      # The reason changes while a move waits, so it is no label of the alert.
      - alert: HASidecarVolumeFailing
        expr: max by (cluster) (max_over_time(ha_sidecar_failover_answers{job="$job", action!="refuse", reason!~"Degraded|Suspect|NotAttached"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A volume keeps failing, and its pods have not moved.
          description: The move waits, is stuck, or cannot help, or ha-sidecar only observes.
      - alert: HASidecarBreakerOpen
        expr: max by (cluster) (max_over_time(ha_sidecar_failover_breaker_open{job="$job"}[2m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Too many nodes have failed at once.
          description: The circuit breaker is open or half-open, so pods are moved only as trials. Check the storage system first.
      - alert: HASidecarPowerFencingStopped
        expr: max by (cluster) (max_over_time(ha_sidecar_power_fencing_stopped{job="$job"}[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: Power fencing has stopped.
          description: No machine is switched off any more. If a node kept running after its device had reported it off, two nodes may have written to its volumes.
      # ha-sidecar counts a pod that is down as paging after 90 s if it will not move the pod as things stand, and after
      # 5 minutes whatever the reason. Announced maintenance makes both 10 minutes. The outage may still end by itself.
      #
      # The first line is a leader's own page. The rest is the rule of 5 minutes, which Prometheus times, so that it outlasts
      # every leader: a workload is down now, was down 5 minutes ago, and has been in nine of ten scrapes since.
      - alert: HASidecarPodDown
        expr: |-
          max by (cluster, pod_namespace, reason) (ha_sidecar_paging_pods{job="$job"}) > 0
          or on (cluster, pod_namespace) sum by (cluster, pod_namespace) (
            max by (cluster, pod_namespace, workload) (ha_sidecar_workload_down{job="$job"})
            and on (cluster, workload) max_over_time(ha_sidecar_workload_down{job="$job"}[2m] offset 5m)
            and on (cluster, workload) sum by (cluster, workload) (count_over_time(ha_sidecar_workload_down{job="$job"}[5m]))
              / on (cluster) group_left sum by (cluster) (count_over_time(ha_sidecar_reports_outages{job="$job"}[5m])) >= 0.9
          )
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            A pod is down in {{ if eq $labels.pod_namespace "_other" }}a further namespace{{ else }}namespace {{ $labels.pod_namespace }}{{ end }}
            {{- if $labels.reason }}, for the reason {{ $labels.reason }}{{ end }}.
          description: >-
            Pods that are down: {{ $value }}. Either ha-sidecar will not move them as things stand, or they have been down
            for at least 5 minutes. To see each with its cause and what to do, run:
            kubectl ha-sidecar status {{ if eq $labels.pod_namespace "_other" }}-A{{ else }}-n {{ $labels.pod_namespace }}{{ end }}
      - alert: HASidecarPodMoved
        expr: max by (cluster, pod_namespace) (max_over_time(ha_sidecar_last_move_timestamp_seconds{job="$job"}[2m]))
        labels: {severity: warning}
        annotations:
          summary: A pod was moved in {{ if eq $labels.pod_namespace "_other" }}a further namespace{{ else }}namespace {{ $labels.pod_namespace }}{{ end }}.
          description: >-
            The last move there ended at {{ $value | humanizeTimestamp }}. To see the pod and what failed, run:
            kubectl ha-sidecar history {{ if eq $labels.pod_namespace "_other" }}-A{{ else }}-n {{ $labels.pod_namespace }}{{ end }}
      - alert: HASidecarWaitOverdue
        expr: max by (cluster, reason) (max_over_time(ha_sidecar_overdue_waits{job="$job", reason!~"Machine.*"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A pod, a move, a hold or a fence has waited past its deadline.
          description: "The wait is {{ $labels.reason }}. kubectl ha-sidecar status -A names the object that it waits for."
      - alert: HASidecarMachineNotBack
        expr: max by (cluster, reason) (max_over_time(ha_sidecar_overdue_waits{job="$job", reason=~"Machine.*"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A machine that was switched off has not come back.
          description: "The wait is {{ $labels.reason }}. kubectl ha-sidecar status names the node and the last error."
      - alert: HASidecarMachineSwitchedOff
        expr: max by (cluster) (max_over_time(ha_sidecar_power_offs_last_hour{job="$job"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A machine was switched off.
          description: "Power-offs in the last hour: {{ $value }}. Find out why the node failed."
      # A hold without a fence ends by itself within an hour.
      - alert: HASidecarNodeHeld
        expr: max by (cluster) (max_over_time(ha_sidecar_held_nodes{job="$job"}[5m])) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: A node has been held for two hours.
          description: "Held nodes: {{ $value }}. They accept no new pods, and can delay the next move. After a fence, a node usually needs a reboot."

  - name: ha-sidecar.protection
    rules:
      - alert: HASidecarPodsUnprotected
        expr: max by (cluster, failure, reason) (max_over_time(ha_sidecar_unprotected_pods{job="$job", reason!~"OptedOut|NotOptedIn|LeftToKubernetes|DaemonSetPod|MirrorPod|NoFence|AttachNotRequired|NotMonitored"}[5m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Stateful pods would not be moved.
          description: "Pods that would stay after the failure {{ $labels.failure }}, for the reason {{ $labels.reason }}: {{ $value }}."
      - alert: HASidecarFailureNotCovered
        expr: max by (cluster, failure, reason) (max_over_time(ha_sidecar_unprotected_pods{job="$job", reason=~"NoFence|AttachNotRequired|NotMonitored"}[5m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The installation lacks a fence or a node monitor.
          description: "Pods that would stay after the failure {{ $labels.failure }}, for the reason {{ $labels.reason }}: {{ $value }}."
      - alert: HASidecarNotEnforcing
        expr: max by (cluster, mode) (ha_sidecar_failover_info{job="$job", mode!="enforce"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: ha-sidecar moves no pods.
          description: The failover mode is {{ $labels.mode }}.
      - alert: HASidecarNodesUnmonitored
        expr: max by (cluster) (max_over_time(ha_sidecar_health_unmonitored_nodes{job="$job"}[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Volumes can fail unnoticed.
          description: "Nodes without a working node monitor: {{ $value }}."
      - alert: HASidecarHealthSweepsFail
        expr: |-
          sum by (cluster) (increase(ha_sidecar_health_sweeps_total{job="$job", result!="complete"}[15m])) > 0
          unless sum by (cluster) (increase(ha_sidecar_health_sweeps_total{job="$job", result="complete"}[15m])) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: The driver does not report the health of all volumes.
          description: Every health sweep fails or is partial, so failures that only the driver sees go unnoticed.
      - alert: HASidecarPowerDeviceUnusable
        expr: max by (cluster, state) (max_over_time(ha_sidecar_power_nodes{job="$job", state=~"unreachable|reads-off|refused"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Machines could not be switched off if they failed.
          description: "Nodes whose power device has the state {{ $labels.state }}: {{ $value }}."
      # The two codes that are left out have alerts of their own.
      - alert: HASidecarSetupProblem
        expr: |-
          max by (cluster, code) (
            max_over_time(ha_sidecar_setup_problems{job="$job", code!~"NotEnforcing|PowerDeviceUnreachable"}[5m])
            or label_replace(max_over_time(ha_sidecar_power_config_invalid{job="$job"}[5m]), "code", "PowerConfigInvalid", "", "")
          ) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: ha-sidecar is set up wrongly.
          description: The problem is {{ $labels.code }}.

  - name: ha-sidecar.volumes
    rules:
      - alert: HASidecarAttachStuck
        expr: |-
          count by (cluster) (
            increase(ha_sidecar_attach_operations_total{job="$job", outcome!="ok"}[5m]) > 0
            or max_over_time(ha_sidecar_attach_uncertain_oldest_seconds{job="$job"}[5m]) > 300
            or max_over_time(ha_sidecar_attach_lane_oldest_seconds{job="$job"}[5m]) > 60
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Volumes are not attached or detached.
          description: Calls to the driver keep failing, have an uncertain outcome, or wait for a worker.
      # A failed claim is retried within five minutes.
      - alert: HASidecarProvisioningStuck
        expr: |-
          count by (cluster) (
            increase(controller_persistentvolumeclaim_provision_failed_total{job="$job"}[10m]) > 0
            or max_over_time(ha_sidecar_provisioner_background_volumes{job="$job"}[5m]) > 0
            or max_over_time(ha_sidecar_provisioner_unsaved_volumes{job="$job"}[5m]) > 0
            or max_over_time(ha_sidecar_provisioner_journal_unreadable_records{job="$job"}[5m]) > 0
            or max_over_time(ha_sidecar_capacity_failing{job="$job"}[5m]) > 0
            or max_over_time(ha_sidecar_capacity_refused{job="$job"}[5m]) > 0
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Claims do not get their volumes.
          description: Creating a volume keeps failing or does not finish, or the free capacity is not published.
