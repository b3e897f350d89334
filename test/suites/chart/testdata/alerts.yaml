# Scenarios for TestAlertsFireInTheirScenariosAlone. Series have promtool's notation, with a sample each minute, and
# belong to the release under test unless they name a job. "firing" has all alerts that fire at a time.
- name: sidecar
  values: [nodeMonitor.enabled=true]
  # A scenario adds to these series, or replaces some. Pod a leads.
  series:
    up{pod="a", node="n1"}: 1x150
    up{pod="b", node="n2"}: 1x150
    ha_sidecar_acting{pod="a"}: 1x150
    ha_sidecar_acting{pod="b"}: "0x150"
    ha_sidecar_csi_connected{pod="a"}: 1x150
    ha_sidecar_csi_connected{pod="b"}: 1x150
    ha_sidecar_failover_info{pod="a", mode="enforce"}: 1x150
    ha_sidecar_failover_breaker_open{pod="a"}: "0x150"
    ha_sidecar_failover_breaker_open{pod="b"}: "0x150"
    ha_sidecar_held_nodes{pod="a"}: "0x150"
    ha_sidecar_stateful_pods{pod="a"}: 9x150
    ha_sidecar_protected_pods{pod="a", failure="DeadNode"}: "0x150"
    ha_sidecar_health_unmonitored_nodes{pod="a"}: "0x150"
    ha_sidecar_health_unmonitored_nodes{pod="b"}: "0x150"
    ha_sidecar_health_panics_total{pod="a"}: "0x150"
    ha_sidecar_attach_panics_total{pod="a"}: "0x150"
    # Another release acts, and has troubles of its own.
    ha_sidecar_acting{job="csi-example/other", pod="x"}: 1x150
    ha_sidecar_failover_breaker_open{job="csi-example/other", pod="x"}: 1x150
    ha_sidecar_held_nodes{job="csi-example/other", pod="x"}: 1x150
  scenarios:
    - name: normal work
      series:
        ha_sidecar_unprotected_pods{pod="a", failure="LostPath", reason="OptedOut"}: 3x150
        ha_sidecar_unprotected_pods{pod="a", failure="DeadNode", reason="NotOptedIn"}: 3x150
        ha_sidecar_unprotected_pods{pod="a", failure="DeadNode", reason="DaemonSetPod"}: 3x150
        ha_sidecar_failover_answers{pod="a", action="report", reason="Degraded"}: 1x150
        ha_sidecar_failover_answers{pod="a", action="refuse", reason="DaemonSetPod"}: 1x150
        ha_sidecar_health_sweeps_total{pod="a", result="complete"}: 0+1x150
        ha_sidecar_health_sweeps_total{pod="a", result="failed"}: 0+1x150
        ha_sidecar_attach_operations_total{pod="a", operation="publish", outcome="ok"}: 0+9x150
        ha_sidecar_attach_operations_total{pod="a", operation="publish", outcome="final"}: 7x150
        ha_sidecar_attach_lane_oldest_seconds{pod="a", lane="attach"}: 30x150
        ha_sidecar_attach_uncertain_oldest_seconds{pod="a"}: 100x150
        controller_persistentvolumeclaim_provision_failed_total{pod="a", class="fast"}: 7x150
        ha_sidecar_provisioner_background_volumes{pod="a"}: "0x150"
        ha_sidecar_provisioner_unsaved_volumes{pod="a"}: "0x150"
        ha_sidecar_provisioner_journal_unreadable_records{pod="a"}: "0x150"
        ha_sidecar_capacity_failing{pod="a"}: "0x150"
      firing: {10m: [], 140m: []}
    - name: a stall, and then a move
      series:
        ha_sidecar_failover_answers{pod="a", action="wait", reason="Stalled"}: 1x3 stale
        ha_sidecar_failover_answers{pod="a", action="move", reason="MayMove"}: _ _ _ _ 1 1 stale
        ha_sidecar_held_nodes{pod="a"}: 1x65 0x85
      firing: {6m: [], 11m: [], 125m: []}
    - name: the standby takes over
      series:
        ha_sidecar_acting{pod="a"}: 1x4 stale _ _ 0x50
        ha_sidecar_acting{pod="b"}: 0x6 1x50
      firing: {6m: [], 11m: [], 40m: []}
    - name: an upstream sidecar keeps its lease
      series:
        ha_sidecar_acting{pod="a"}: 0x9 1x10
        ha_sidecar_lease_blocked{pod="a", lease="csi-example-com"}: 1x9 0x10
      firing: {4m: [], 6m: [HASidecarNoLeader], 11m: []}
    - name: both replicas vanish
      series:
        ha_sidecar_acting{pod="a"}: 1 stale
        ha_sidecar_acting{pod="b"}: 0 stale
      firing: {5m: [], 7m: [HASidecarNoLeader], 40m: [HASidecarNoLeader]}
    - name: the standby vanishes
      series:
        ha_sidecar_acting{pod="b"}: 0 stale
        up{pod="b", node="n2"}: "0x50"
      firing: {25m: [], 35m: [HASidecarNoStandby]}
    - name: the standby loses its driver
      series:
        ha_sidecar_csi_connected{pod="b"}: "0x50"
      firing: {25m: [], 35m: [HASidecarNoStandby]}
    - name: the leader loses its driver
      series:
        ha_sidecar_csi_connected{pod="a"}: 0x9 1x10
      firing: {4m: [], 6m: ['HASidecarDriverDisconnected{pod="a"}'], 11m: []}
    - name: one panic
      series:
        ha_sidecar_attach_panics_total{pod="a"}: 0x4 1x50
      firing: {4m: [], 6m: ['HASidecarPanics{pod="a"}'], 40m: []}
    - name: a refusal outlasts two leaders
      series:
        ha_sidecar_failover_answers{pod="a", action="refuse", reason="NoFence"}: 1x2 stale
        ha_sidecar_failover_answers{pod="b", action="refuse", reason="NoFence"}: _ _ _ _ 1x3 stale
        ha_sidecar_failover_answers{pod="c", action="refuse", reason="NoFence"}: _ _ _ _ _ _ _ _ _ 1x5 stale
      firing:
        4m: []
        5m: ['HASidecarMoveRefused{reason="NoFence"}']
        8m: ['HASidecarMoveRefused{reason="NoFence"}']
        12m: ['HASidecarMoveRefused{reason="NoFence"}']
        18m: []
    - name: a move waits for changing reasons
      series:
        ha_sidecar_failover_answers{pod="a", action="wait", reason="Maintenance"}: 1x4 stale
        ha_sidecar_failover_answers{pod="b", action="wait", reason="HoldLimit"}: _ _ _ _ _ _ 1x9 stale
      firing: {9m: [], 11m: [HASidecarVolumeFailing], 20m: []}
    - name: a move is only observed, or stuck
      series:
        ha_sidecar_failover_answers{pod="a", action="move", reason="MayMove"}: 1x20
      firing: {11m: [HASidecarVolumeFailing]}
    - name: a move cannot help
      series:
        ha_sidecar_failover_answers{pod="a", action="report", reason="MoveCannotHelp"}: 1x20
      firing: {11m: [HASidecarVolumeFailing]}
    - name: the breaker stays open under a new leader
      series:
        ha_sidecar_failover_breaker_open{pod="a"}: 1x2 stale
        ha_sidecar_failover_breaker_open{pod="b"}: 0x3 1x5 0x10
      firing: {4m: [], 6m: [HASidecarBreakerOpen], 13m: []}
    - name: a hold outlasts the leader
      series:
        ha_sidecar_held_nodes{pod="a"}: 1x60 stale
        ha_sidecar_held_nodes{pod="b"}: _x63 1x65 0x20
      firing: {115m: [], 125m: [HASidecarNodeHeld], 140m: []}
    - name: a pod is down, and then its move is blocked
      series:
        ha_sidecar_pods_down{pod="a", blocked="false", reason="Unconfirmed"}: _x10 1 stale
        ha_sidecar_pods_down{pod="a", blocked="true", reason="PowerOff"}: _x11 1x9 stale
        ha_sidecar_paging_pods{pod="a", pod_namespace="shop", reason="PowerOff"}: _x11 1x9 stale
      firing: {10m: [], 11m: ['HASidecarPodDown{pod_namespace="shop", reason="PowerOff"}'], 25m: []}
    - name: each namespace has its page, which outlasts the leader
      series:
        ha_sidecar_paging_pods{pod="a", pod_namespace="shop", reason="NoFence"}: 2x4 stale
        ha_sidecar_paging_pods{pod="b", pod_namespace="shop", reason="NoFence"}: _x6 2x9 stale
        ha_sidecar_paging_pods{pod="b", pod_namespace="mail", reason="NoFence"}: _x8 1x7 stale
      firing:
        5m: ['HASidecarPodDown{pod_namespace="shop", reason="NoFence"}']
        9m: ['HASidecarPodDown{pod_namespace="shop", reason="NoFence"}', 'HASidecarPodDown{pod_namespace="mail", reason="NoFence"}']
        20m: []
    - name: a workload is down for 5 minutes under three leaders
      series:
        ha_sidecar_reports_outages{pod="a"}: 1x11 stale
        ha_sidecar_workload_down{pod="a", pod_namespace="shop", workload="1"}: _x10 1 1 stale
        ha_sidecar_reports_outages{pod="b"}: _x13 1 stale
        ha_sidecar_workload_down{pod="b", pod_namespace="shop", workload="1"}: _x13 1 stale
        ha_sidecar_reports_outages{pod="c"}: _x14 1x2 stale _ 1x20
        ha_sidecar_workload_down{pod="c", pod_namespace="shop", workload="1"}: _x14 1x2 stale _ 1x2 stale
      firing:
        14m: []
        15m: ['HASidecarPodDown{pod_namespace="shop"}']
        18m: ['HASidecarPodDown{pod_namespace="shop"}']
        21m: ['HASidecarPodDown{pod_namespace="shop"}']
        25m: []
    - name: a leader's own page is not repeated after 5 minutes
      series:
        ha_sidecar_reports_outages{pod="a"}: 1x20
        ha_sidecar_workload_down{pod="a", pod_namespace="shop", workload="1"}: 1x20
        ha_sidecar_paging_pods{pod="a", pod_namespace="shop", reason="NoFence"}: _x2 1x18
      firing: {10m: ['HASidecarPodDown{pod_namespace="shop", reason="NoFence"}']}
    - name: short outages do not add up
      series:
        ha_sidecar_reports_outages{pod="a"}: 1x20
        ha_sidecar_workload_down{pod="a", pod_namespace="shop", workload="1"}: 1x3 stale 1x3 stale
        ha_sidecar_workload_down{pod="a", pod_namespace="shop", workload="2"}: _x3 1x3 stale
      firing: {4m: [], 5m: [], 6m: [], 7m: [], 8m: [], 9m: []}
    - name: a new pod cannot start, although nothing has failed
      series:
        ha_sidecar_pods_down{pod="a", blocked="true", reason="CannotStart"}: _x3 1x60
        ha_sidecar_overdue_waits{pod="a", reason="CannotStart"}: _x3 1x60
      firing: {2m: [], 4m: ['HASidecarWaitOverdue{reason="CannotStart"}'], 60m: ['HASidecarWaitOverdue{reason="CannotStart"}']}
    - name: a move that works does not page
      series:
        ha_sidecar_pods_down{pod="a", blocked="false", reason="Fencing"}: _x10 1 stale
        ha_sidecar_last_move_timestamp_seconds{pod="a", pod_namespace="shop"}: _x11 650x59 stale
      firing: {10m: [], 12m: ['HASidecarPodMoved{pod_namespace="shop"}'], 80m: []}
    - name: each namespace has the alert for its moves, also while the leader changes
      series:
        ha_sidecar_last_move_timestamp_seconds{pod="a", pod_namespace="shop"}: 10x4 stale
        ha_sidecar_last_move_timestamp_seconds{pod="b", pod_namespace="shop"}: _x6 10x9
        ha_sidecar_last_move_timestamp_seconds{pod="b", pod_namespace="mail"}: _x8 450x7
      firing:
        5m: ['HASidecarPodMoved{pod_namespace="shop"}']
        9m: ['HASidecarPodMoved{pod_namespace="shop"}', 'HASidecarPodMoved{pod_namespace="mail"}']
    - name: a wait is overdue
      series:
        ha_sidecar_overdue_waits{pod="a", reason="Starting"}: _x10 1x10 stale
      firing: {5m: [], 15m: ['HASidecarWaitOverdue{reason="Starting"}'], 25m: []}
    - name: a machine is switched off, and comes back late
      series:
        ha_sidecar_power_offs_last_hour{pod="a"}: 0x9 1x60 0x60
        ha_sidecar_overdue_waits{pod="a", reason="MachineBooting"}: _x25 1x65 stale
      firing: {5m: [], 15m: [HASidecarMachineSwitchedOff], 80m: ['HASidecarMachineNotBack{reason="MachineBooting"}'], 100m: []}
    - name: pods are unprotected under two leaders
      series:
        ha_sidecar_unprotected_pods{pod="a", failure="LostPath", reason="NowhereToGo"}: 2x30 stale
        ha_sidecar_unprotected_pods{pod="b", failure="LostPath", reason="NowhereToGo"}: _x33 2x35 stale
        ha_sidecar_unprotected_pods{pod="a", failure="LostPath", reason="DisruptionBudget"}: 1x20 stale
      firing: {55m: [], 65m: ['HASidecarPodsUnprotected{failure="LostPath", reason="NowhereToGo"}'], 80m: []}
    - name: the default installation
      series:
        ha_sidecar_failover_info{pod="a", mode="enforce"}: _
        ha_sidecar_failover_info{pod="a", mode="observe"}: 1x70
        ha_sidecar_failover_info{pod="b", mode="observe"}: 1x70
        ha_sidecar_setup_problems{pod="a", code="NotEnforcing"}: 1x70
        ha_sidecar_unprotected_pods{pod="a", failure="DeadNode", reason="NoFence"}: 9x70
      firing:
        55m: []
        65m: ['HASidecarNotEnforcing{mode="observe"}', 'HASidecarFailureNotCovered{failure="DeadNode", reason="NoFence"}']
    - name: a node monitor stays down
      series:
        ha_sidecar_health_unmonitored_nodes{pod="a"}: 1x39 0x20
      firing: {25m: [], 35m: [HASidecarNodesUnmonitored], 50m: []}
    - name: no sweep is complete
      series:
        ha_sidecar_health_sweeps_total{pod="a", result="partial"}: 0+2x30
        ha_sidecar_health_sweeps_total{pod="a", result="complete"}: 5x26 6+2x10
      firing: {15m: [], 25m: [HASidecarHealthSweepsFail], 30m: []}
    - name: a misspelt annotation
      series:
        ha_sidecar_setup_problems{pod="a", code="UnknownAnnotation"}: 1x39 stale
      firing: {25m: [], 35m: ['HASidecarSetupProblem{code="UnknownAnnotation"}'], 50m: []}
    - name: a detach keeps failing
      series:
        ha_sidecar_attach_operations_total{pod="a", operation="unpublish", outcome="final"}: 0+1x20 20x10
      firing: {10m: [], 20m: [HASidecarAttachStuck], 30m: []}
    - name: an attach stays uncertain, and then the workers are busy
      series:
        ha_sidecar_attach_uncertain_oldest_seconds{pod="a"}: 0+60x24 0x20
        ha_sidecar_attach_lane_oldest_seconds{pod="a", lane="attach"}: 0x25 90x20
      firing: {18m: [], 23m: [HASidecarAttachStuck], 40m: [HASidecarAttachStuck]}
    - name: a claim fails every five minutes
      series:
        controller_persistentvolumeclaim_provision_failed_total{pod="a", class="fast"}: 1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4 9x20
      firing: {30m: [], 40m: [HASidecarProvisioningStuck], 55m: []}
    - name: one obstacle to provisioning follows another
      series:
        ha_sidecar_provisioner_background_volumes{pod="a"}: 1x9 0x50
        ha_sidecar_provisioner_unsaved_volumes{pod="a"}: 0x9 1x9 0x40
        ha_sidecar_provisioner_journal_unreadable_records{pod="a"}: 0x19 1x9 0x30
        ha_sidecar_capacity_failing{pod="a"}: 0x29 1x9 0x20
        ha_sidecar_capacity_refused{pod="a", verb="create"}: _x40 1x9 stale
      firing: {25m: [], 31m: [HASidecarProvisioningStuck], 49m: [HASidecarProvisioningStuck], 58m: []}

- name: cluster
  cluster: true
  series:
    ha_sidecar_acting{pod="a"}: 1x60
    ha_sidecar_acting{pod="b"}: "0x60"
    ha_sidecar_power_fencing_stopped{pod="a"}: "0x60"
    ha_sidecar_power_fencing_stopped{pod="b"}: "0x60"
    ha_sidecar_power_config_invalid{pod="a"}: "0x60"
    ha_sidecar_power_nodes{pod="a", state="ok"}: 5x60
    ha_sidecar_power_nodes{pod="a", state="no-device"}: 3x60
    ha_sidecar_power_nodes{pod="a", state="unreachable"}: "0x60"
  scenarios:
    - name: normal work
      firing: {50m: []}
    - name: the standby vanishes
      series:
        ha_sidecar_acting{pod="b"}: 0 stale
      firing: {35m: [HASidecarNoStandby]}
    - name: a node outlives its fence
      series:
        ha_sidecar_power_fencing_stopped{pod="a"}: 0x2 1x2 0x10
      firing: {2m: [], 3m: [HASidecarPowerFencingStopped], 9m: []}
    - name: a device does not answer
      series:
        ha_sidecar_power_nodes{pod="a", state="unreachable"}: 1x39 0x20
        ha_sidecar_setup_problems{pod="a", code="PowerDeviceUnreachable"}: 1x39 stale
      firing: {10m: [], 35m: ['HASidecarPowerDeviceUnusable{state="unreachable"}'], 50m: []}
    - name: the power file is refused
      series:
        ha_sidecar_power_config_invalid{pod="a"}: 1x40
        ha_sidecar_setup_problems{pod="a", code="UnknownDriver"}: 1x40
      firing: {25m: [], 35m: ['HASidecarSetupProblem{code="PowerConfigInvalid"}', 'HASidecarSetupProblem{code="UnknownDriver"}']}

- name: one provisioner per node
  values: [provisioner.nodeDeployment.enabled=true]
  series:
    up{pod="a", node="n1"}: 1x70
    up{pod="b", node="n2"}: 1x70
    ha_sidecar_acting{pod="a"}: 1x70
    ha_sidecar_acting{pod="b"}: 1x70
    ha_sidecar_failover_info{pod="a", mode="off"}: 1x70
  scenarios:
    - name: all act
      firing: {65m: []}
    - name: one does not respond
      series:
        up{pod="b", node="n2"}: "0x70"
        ha_sidecar_acting{pod="b"}: _
      firing: {10m: [], 35m: ['HASidecarNodeProvisionerDown{node="n2"}']}
    - name: one loses its driver
      series:
        ha_sidecar_csi_connected{pod="b"}: "0x10"
      firing: {6m: ['HASidecarDriverDisconnected{pod="b"}']}

- name: one replica without node monitors
  values: [replicas=1, nodeMonitor.enabled=false]
  scenarios:
    - name: what the values ask for is no alert
      series:
        ha_sidecar_acting{pod="a"}: 1x40
        ha_sidecar_health_unmonitored_nodes{pod="a"}: 5x40
      firing: {35m: []}
    - name: nothing was ever scraped
      firing: {6m: [HASidecarNoLeader]}

# TestAlertsKeepTheClustersOfOnePrometheusApart gives two clusters the same fault. In these scenarios they differ.
- name: two clusters
  values: [replicas=1, nodeMonitor.enabled=false]
  scenarios:
    - name: the outages of two workloads with one name do not add up
      series:
        ha_sidecar_acting{cluster="a", pod="a"}: 1x20
        ha_sidecar_reports_outages{cluster="a", pod="a"}: 1x20
        ha_sidecar_reports_outages{cluster="b", pod="b"}: 1x20
        ha_sidecar_workload_down{cluster="a", pod="a", pod_namespace="shop", workload="1"}: 1x3 stale
        ha_sidecar_workload_down{cluster="b", pod="b", pod_namespace="shop", workload="1"}: _x4 1x16
      firing: {7m: [], 10m: ['HASidecarPodDown{cluster="b", pod_namespace="shop"}']}
    - name: one leader's page hides none in the other cluster
      series:
        ha_sidecar_acting{cluster="a", pod="a"}: 1x20
        ha_sidecar_paging_pods{cluster="a", pod="a", pod_namespace="shop", reason="NoFence"}: 1x20
        ha_sidecar_reports_outages{cluster="b", pod="b"}: 1x20
        ha_sidecar_workload_down{cluster="b", pod="b", pod_namespace="shop", workload="1"}: 1x20
      firing:
        10m: ['HASidecarPodDown{cluster="a", pod_namespace="shop", reason="NoFence"}', 'HASidecarPodDown{cluster="b", pod_namespace="shop"}']
    - name: all pods of one cluster vanish
      series:
        up{cluster="a", pod="a", node="n1"}: 1 stale
        ha_sidecar_acting{cluster="a", pod="a"}: 1 stale
        ha_sidecar_acting{cluster="b", pod="b"}: 1x400
      firing: {5m: [], 7m: ['HASidecarNoLeader{cluster="a"}'], 355m: ['HASidecarNoLeader{cluster="a"}'], 365m: []}
    - name: the series get their label
      series:
        up{pod="a", node="n1"}: 1x10 stale
        ha_sidecar_acting{pod="a"}: 1x10 stale
        up{cluster="a", pod="a", node="n1"}: _x11 1x40
        ha_sidecar_acting{cluster="a", pod="a"}: _x11 1x40
      firing: {20m: [], 40m: []}
    - name: the pods of one cluster never answer, and the other cluster vanishes
      series:
        up{cluster="a", pod="a", node="n1"}: "0x10"
        up{cluster="b", pod="b", node="n1"}: 1 stale
      firing: {7m: ['HASidecarNoLeader{cluster="a"}', 'HASidecarNoLeader{cluster="b"}']}
