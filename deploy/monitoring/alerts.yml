# Alert rules for Prometheus. Each kind of problem is in exactly one of them. docs/alerts.md says what to do.

groups:
  - name: regent
    rules:
      # A node that is cut off sees problems that the cluster does not have, so only the others count.
      - record: regent:problems
        expr: max by (cluster, kind) (regent_node_problems and on (instance) 2 * regent_node_members_reached > regent_node_members)

      - alert: RegentWritesStopped
        expr: regent:problems{kind=~"no_majority|primary_lost|primary_down|no_lease|commits_wait|commits_hang|postgres_hung"} > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "A group of {{ $labels.cluster }} accepts no writes: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentwritesstopped

      - alert: RegentNoMajority
        expr: max by (cluster) (2 * regent_node_members_reached > bool regent_node_members) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.cluster }} that can be scraped reaches a majority"
          documentation: docs/alerts.md#regentnomajority

      # Fires for an hour after each loss.
      - alert: RegentCommitsLost
        expr: max by (cluster, group, epoch) (regent_node_lost_commits) > 0 unless max by (cluster, group, epoch) (regent_node_lost_commits offset 1h)
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "Data loss: a failover of group {{ $labels.group }} in {{ $labels.cluster }} discarded {{ $value }} commits"
          documentation: docs/alerts.md#regentcommitslost

      - alert: RegentNoHeir
        expr: regent:problems{kind=~"no_heir"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "In a group of {{ $labels.cluster }}, no standby could take over"
          documentation: docs/alerts.md#regentnoheir

      - alert: RegentFenceMissing
        expr: regent:problems{kind=~"gate_not_armed|kernel_fence_not_armed|lease_file_removed|copy_streams"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A protection against a second primary does not work in {{ $labels.cluster }}: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentfencemissing

      - alert: RegentArchiveFails
        expr: regent:problems{kind=~"archive_fails|archive_incomplete"} > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The WAL archive of a group of {{ $labels.cluster }} is not complete: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentarchivefails

      - alert: RegentDiskFills
        expr: regent:problems{kind=~"disk_full|disk_low|wal_kept"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A disk in {{ $labels.cluster }} is full or fills: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentdiskfills

      - alert: RegentMetricsStop
        expr: up{job="regent"} == 0 or absent(regent_node_members) or absent(regent_agent_primary)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus gets no metrics of {{ or $labels.instance \"the nodes or the agents\" }}"
          documentation: docs/alerts.md#regentmetricsstop

      - alert: RegentNodeTrouble
        expr: regent:problems{kind=~"no_raft_leader|node_unreachable|majority_at_risk|not_recorded|vote_without_decision|node_without_promise|ttl_too_short"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The nodes of {{ $labels.cluster }} have a problem: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentnodetrouble

      - alert: RegentInstanceTrouble
        expr: regent:problems{kind=~"no_primary|instance_silent|instance_refused|no_stream|standby_lags|standby_stalled|standby_unreachable|replay_paused|replay_held_up|other_database|halted|obstructed|task_failed|positions_missing|heir_behind|agent_locked_out|postgres_unanswered|probe_failed|promotion_slow"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "An instance in {{ $labels.cluster }} has a problem: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentinstancetrouble

      - alert: RegentCommitsUnprotected
        expr: regent:problems{kind=~"primary_alone|degraded|mode_not_in_force|too_few_confirm"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Fewer standbys confirm commits than the mode of a group of {{ $labels.cluster }} names: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentcommitsunprotected

      - alert: RegentHeirDiffers
        expr: regent:problems{kind=~"clients_kept_out|standbys_kept_out|slots_missing|other_archive|missing_rights|tls_missing|read_only|software_missing|other_sorting|other_settings|promotion_unlimited|would_not_start|rejoin_blocked"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Something would not work after a failover in {{ $labels.cluster }}: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentheirdiffers

      - alert: RegentConfiguration
        expr: regent:problems{kind=~"agent_outdated|parameter_refused|parameters_overruled|tag_ignored|configuration_not_in_force|replication_role|other"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A setting in {{ $labels.cluster }} is not in force: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentconfiguration

      - alert: RegentProcessTrouble
        expr: regent:problems{kind=~"log_blocked|task_crashed|cpu_throttled"} > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A node or an agent of {{ $labels.cluster }} has a problem: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentprocesstrouble

      - alert: RegentUnionTrouble
        expr: regent:problems{kind=~"union_silent|union_task_failed|union_table_missing|union_link_down|union_link_behind|union_gap|union_clock|union_slot_near_limit|union_state_stuck|union_state_waits|union_diverged|union_hazard"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The regions of a union in {{ $labels.cluster }} may differ: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentuniontrouble

      - alert: RegentCertificateExpires
        expr: regent:problems{kind=~"certificate_expires|postgres_certificate_expires"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in {{ $labels.cluster }} has to be renewed: {{ $labels.kind }}"
          documentation: docs/alerts.md#regentcertificateexpires

      - alert: RegentPauseForgotten
        expr: regent:problems{kind=~"paused"} > 0 and on (cluster) regent_node_longest_pause_seconds > 3600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A group of {{ $labels.cluster }} has been paused for more than an hour"
          documentation: docs/alerts.md#regentpauseforgotten

      - alert: RegentLostWalFillsDisk
        expr: regent_agent_lost_wal_bytes > regent_agent_state_free_bytes / 4
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.name }} keeps {{ humanize1024 $value }}B of lost WAL, and its disk fills"
          documentation: docs/alerts.md#regentlostwalfillsdisk

      - alert: RegentLeaseLapses
        expr: increase(regent_agent_lease_lapses_total[15m]) > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The lease of {{ $labels.name }} was renewed too late several times"
          documentation: docs/alerts.md#regentleaselapses

      - alert: RegentPrimaryReplaced
        expr: max by (cluster) (increase(regent_node_failover_phase_seconds_count{phase="detection"}[15m])) > 0
        for: 0s
        labels:
          severity: info
        annotations:
          summary: "A primary in {{ $labels.cluster }} was replaced in the last 15 minutes"
          documentation: docs/alerts.md#regentprimaryreplaced
