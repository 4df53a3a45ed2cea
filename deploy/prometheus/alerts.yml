# Severity `page` needs attention at once, and `ticket` within a working day. `problem` is the name that `headwater status` shows, and
# `runbook` is a path in this repository. Rules prefer metrics that every version exports, so they work during an upgrade.
# Test them with `promtool test rules *.test.yml`.
#
# The name of a job that scrapes nodes must start with `headwater`. A node is identified by (job, namespace, instance), and a
# cluster by (job, namespace, cluster, cluster_id). `namespace` is optional. An RO that has never attached exports no
# `cluster_id`.
groups:
  - name: headwater
    rules:
      # When each target last reported its cluster. A node that is down exports nothing, so this rule remembers it for as long
      # as it is a target, and otherwise for a day. `target` is the pod if there is one, because a pod's address changes.
      - record: headwater:node_last_seen:timestamp_seconds
        expr: >-
          topk by (job, namespace, target) (1,
            label_replace(label_replace(
              max by (job, namespace, instance, pod, cluster, cluster_id) (timestamp(headwater_node_info)),
              "target", "$1", "instance", "(.+)"), "target", "$1", "pod", "(.+)")
            or last_over_time(headwater:node_last_seen:timestamp_seconds[1d]) > time() - 86400
            or (last_over_time(headwater:node_last_seen:timestamp_seconds[1d]) and on (job, namespace, instance) up)
          )

      # The first part finds known clusters without an RW. A node without a `cluster_id` may belong to any cluster of its name.
      # The second part finds jobs in which no node has reported a cluster, except those that scrape another program.
      - alert: HeadwaterNoWrites
        expr: >-
          (
            count by (job, namespace, cluster, cluster_id) (
              headwater:node_last_seen:timestamp_seconds{cluster_id!=""}
              or on (job, namespace, cluster) headwater:node_last_seen:timestamp_seconds
            )
            unless on (job, namespace, cluster, cluster_id) headwater_node_info{role="rw"}
            unless on (job, namespace, cluster) headwater_node_info{role="rw", cluster_id=""}
          ) or (
            count by (job, namespace) (up{job=~"headwater.*"})
            unless on (job, namespace) headwater:node_last_seen:timestamp_seconds
            unless on (job, namespace) (up == 1 unless on (job, namespace, instance) headwater_serving)
          )
        for: 30s
        labels: { severity: page }
        annotations:
          problem: no-rw
          summary: '{{ $labels.job }}{{ with $labels.namespace }}/{{ . }}{{ end }}{{ with $labels.cluster }}/{{ . }}{{ end }}: No RW accepts writes'
          description: Restart the RW, or all nodes if none responds. If the RW is lost, run `headwater promote`.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterRollbackDetected
        expr: headwater_rollback_detected == 1
        labels: { severity: page }
        annotations:
          problem: rollback-detected
          summary: '{{ $labels.instance }}: The RW has lost committed records'
          description: Keep this RO's data directory, and run `headwater promote`.
          runbook: docs/operations/runbooks.md#recover-from-a-rolled-back-disk

      - alert: HeadwaterStaleRw
        expr: >-
          count by (job, namespace, cluster, cluster_id) (headwater_node_info{role="rw", cluster_id!=""}) > 1
          or (
            count by (job, namespace, cluster) (headwater_node_info{role="rw"}) > 1
            and on (job, namespace, cluster) headwater_node_info{role="rw", cluster_id=""}
          )
        for: 1m
        labels: { severity: page }
        annotations:
          problem: stale-rw
          summary: '{{ $labels.job }}{{ with $labels.namespace }}/{{ . }}{{ end }}{{ with $labels.cluster }}/{{ . }}{{ end }}: A superseded RW is still running'
          description: Stop it, or restore its network so that it steps down.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterDiskFull
        expr: headwater_disk_full == 1
        labels: { severity: page }
        annotations:
          problem: disk-full
          summary: '{{ $labels.instance }}: The disk is full'
          description: Truncate or delete shards, or free disk space or file descriptors; the node resumes automatically.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterDiskStalled
        expr: headwater_problem{problem="disk-stalled"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          problem: disk-stalled
          summary: '{{ $labels.instance }}: The disk does not respond'
          description: Check the device. To move the RW off it, stop the node and run `headwater promote`.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterMemoryFull
        expr: headwater_problem{problem="memory-full"} == 1
        labels: { severity: page }
        annotations:
          problem: memory-full
          summary: "{{ $labels.instance }}: The memory quota is exhausted"
          description: Truncate or delete shards, or restart the nodes with more memory or a higher `memory_quota`.
          runbook: docs/operations/runbooks.md#free-memory

      - alert: HeadwaterReplicaTooSmall
        expr: headwater_problem{problem="replica-too-small"} == 1
        labels: { severity: page }
        annotations:
          problem: replica-too-small
          summary: "{{ $labels.instance }}: The data does not fit in an RO's memory"
          description: Restart the RO with more memory or a higher `memory_quota`.
          runbook: docs/operations/runbooks.md#free-memory

      - alert: HeadwaterHistoryCorrupt
        expr: headwater_problem{problem="history-corrupt"} == 1
        for: 5m
        labels: { severity: page }
        annotations:
          problem: history-corrupt
          summary: "{{ $labels.instance }}: A history file is corrupt or missing"
          description: Automatic repair has not succeeded. Restore the file from a backup, or truncate its entries.
          runbook: docs/operations/runbooks.md#repair-history-files

      - alert: HeadwaterTooFewReplicas
        expr: >-
          headwater_commit_replicas > 0 unless headwater_commit_replicas <= sum without (replica, address) (headwater_replica_counts)
          or max without (problem) (headwater_problem{problem="too-few-replicas"}) == 1
        for: 30s
        labels: { severity: page }
        annotations:
          problem: too-few-replicas
          summary: '{{ $labels.instance }}: Too few ROs to commit'
          description: Start the missing ROs, or restore their network.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterArchiveGap
        expr: headwater_problem{problem="archive-gap"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          problem: archive-gap
          summary: '{{ $labels.instance }}: The archive has a gap'
          description: Make the archive writable; the next archived checkpoint makes it usable again.
          runbook: docs/operations/runbooks.md#repair-the-archive

      - alert: HeadwaterUnsafe
        expr: headwater_fsync_off == 1
        labels: { severity: ticket }
        annotations:
          problem: fsync-off
          summary: '{{ $labels.instance }}: Unsafe: fsync is off'
          description: Restart the node with `fsync` on.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterNodeDown
        expr: up{job=~"headwater.*"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          problem: unreachable
          summary: '{{ $labels.instance }}: The node is unreachable'
          description: Check that it runs and listens at this address, and check firewalls and credentials.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterArchiveFailing
        expr: headwater_problem{problem="archive-failing"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: archive-failing
          summary: '{{ $labels.instance }}: Archiving fails'
          description: Check the archive's mount, credentials, free space and storage class.
          runbook: docs/operations/runbooks.md#repair-the-archive

      - alert: HeadwaterArchiveLate
        expr: headwater_problem{problem="archive-late"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: archive-late
          summary: '{{ $labels.instance }}: The archive is late'
          description: Check the archive's latency and bandwidth.
          runbook: docs/operations/runbooks.md#repair-the-archive

      - alert: HeadwaterArchiveUnset
        expr: >-
          (headwater_node_info and on (job, namespace, instance) headwater_archive_configured == 0)
          and on (job, namespace, cluster, cluster_id) (headwater_node_info and on (job, namespace, instance) headwater_archive_configured == 1)
        for: 15m
        labels: { severity: ticket }
        annotations:
          problem: archive-unset
          summary: "{{ $labels.instance }}: A node lacks the cluster's archive"
          description: Set the same `archive` on all nodes; nothing is archived while this node is the RW.
          runbook: docs/operations/runbooks.md#repair-the-archive

      - alert: HeadwaterSettingsDiffer
        expr: >-
          count by (job, namespace, cluster, cluster_id, setting) (
            count by (job, namespace, cluster, cluster_id, setting, value) (
              headwater_setting_info * on (job, namespace, instance) group_left (cluster, cluster_id) headwater_node_info
            )
          ) > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          problem: settings-differ
          summary: "{{ $labels.cluster }}: The nodes' users or settings differ"
          description: Copy the current users file to every node. Give all voters the same settings, and restart them one at a time.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterOffloadFailing
        expr: headwater_problem{problem="offload-failing"} == 1
        for: 5m
        labels: { severity: page }
        annotations:
          problem: offload-failing
          summary: "{{ $labels.instance }}: Shared storage is failing"
          description: Fix the reported error. Meanwhile the disk fills, and reads of offloaded entries can fail.
          runbook: docs/operations/runbooks.md#repair-history-files

      - alert: HeadwaterHistoryFailing
        expr: headwater_problem{problem="history-failing"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: history-failing
          summary: "{{ $labels.instance }}: History files cannot be written"
          description: Check the data directory's free space and permissions; the memory quota fills meanwhile.
          runbook: docs/operations/runbooks.md#repair-history-files

      - alert: HeadwaterWritesLost
        expr: headwater_problem{problem="writes-lost"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          problem: writes-lost
          summary: '{{ $labels.instance }}: A promotion may have lost acknowledged writes'
          description: Check the applications' latest writes, then run `headwater acknowledge-loss`.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterLogInDoubt
        expr: headwater_problem{problem="log-in-doubt"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: log-in-doubt
          summary: '{{ $labels.instance }}: A log may have lost acknowledged records'
          description: Start the absent members; a failover that depends on this node waits for them.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterRetentionClock
        expr: headwater_problem{problem="retention-clock"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          problem: retention-clock
          summary: "{{ $labels.instance }}: Age limits count only running time, because the RW's clock is in doubt"
          description: Correct the RW's clock if it is wrong. If it is right, run `headwater retention confirm-clock`.
          runbook: docs/operations/runbooks.md#check-the-clock-for-retention

      - alert: HeadwaterRetentionUnenforced
        expr: headwater_problem{problem="retention-unenforced"} == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          problem: retention-unenforced
          summary: "{{ $labels.instance }}: Retention policies are not enforced"
          description: Check the RW's `retention_every`, its log and its disk; shards grow beyond their limits meanwhile.
          runbook: docs/operations/runbooks.md#resume-retention

      - alert: HeadwaterMemoryLow
        expr: headwater_problem{problem="memory-low"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: memory-low
          summary: "{{ $labels.instance }}: The memory quota is nearly exhausted"
          description: If it lasts, check that eviction keeps up. Then truncate or delete shards, or add memory.
          runbook: docs/operations/runbooks.md#free-memory

      - alert: HeadwaterCheckpointFailing
        expr: headwater_problem{problem="checkpoint-failing"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: checkpoint-failing
          summary: '{{ $labels.instance }}: Checkpoints fail'
          description: Check the data directory's free space and permissions; the WAL grows meanwhile.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterEtcdUnavailable
        expr: headwater_problem{problem="etcd-unavailable"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          problem: etcd-unavailable
          summary: '{{ $labels.instance }}: Requests to etcd fail, or it has lost a member'
          description: Restore etcd; the RW steps down when its etcd leader lease expires.
          runbook: docs/operations/runbooks.md#repair-etcd-or-security-files

      - alert: HeadwaterReloadFailing
        expr: headwater_problem{problem="reload-failing"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: reload-failing
          summary: '{{ $labels.instance }}: A security file cannot be reloaded'
          description: Fix the file; its previous contents stay in use, and a restart would fail.
          runbook: docs/operations/runbooks.md#repair-etcd-or-security-files

      - alert: HeadwaterCertificateInvalid
        expr: headwater_problem{problem="certificate-invalid"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          problem: certificate-invalid
          summary: '{{ $labels.instance }}: Peers will reject the TLS certificate'
          description: Install a current certificate for the advertised address, signed by `tls_ca`.
          runbook: docs/operations/runbooks.md#repair-etcd-or-security-files

      - alert: HeadwaterReplicaCutOff
        expr: headwater_upstream_connected == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          problem: detached
          summary: '{{ $labels.instance }}: Not attached to the RW'
          description: Check the RW, the network and this RO's log.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterReplicaBehind
        expr: >-
          headwater_lag_seconds > 10 and on (job, namespace, instance) headwater_upstream_connected == 1
          or on (job, namespace, instance) (headwater_problem{problem="lagging"} == 1 unless on (job, namespace, instance) headwater_lag_seconds)
        for: 2m
        labels: { severity: ticket }
        annotations:
          problem: lagging
          summary: '{{ $labels.instance }}: Replication lags'
          description: Check this RO's network, disk and CPU.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterMemberMissing
        expr: headwater_problem{problem="member-missing"} == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          problem: member-missing
          summary: '{{ $labels.instance }}: A member is missing'
          description: Start it. If it is lost, remove it with `headwater forget`.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterFailoverImpossible
        expr: headwater_problem{problem="failover-impossible"} == 1
        for: 10m
        labels: { severity: page }
        annotations:
          problem: failover-impossible
          summary: '{{ $labels.instance }}: No failover is possible'
          description: Start the absent members, or remove them with `headwater forget`. The detail names any other cause.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterReplicaDoesNotCount
        expr: headwater_replica_counts == 0 unless on (job, namespace, instance) headwater_problem{problem="replica-uncounted"} == 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          problem: replica-uncounted
          summary: '{{ $labels.replica }}: An RO does not count toward the commit quorum'
          description: Start the absent members, or remove them with `headwater forget`.
          runbook: docs/operations/runbooks.md#repair-replication

      - alert: HeadwaterReadLeaseMissing
        expr: >-
          sum by (job, namespace, instance) (headwater_read_lease_state{state=~"waiting|suspended|unsupported"}) == 1
          and on (job, namespace, instance) headwater_upstream_connected == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          problem: read-lease-missing
          summary: '{{ $labels.instance }}: No read lease'
          description: Check this RO's link, and the RW's version and `read_lease_duration`.
          runbook: docs/operations/monitoring.md#read-leases

      # Averaged, because a link that keeps failing clears the problem briefly at each switch.
      - alert: HeadwaterRdmaUnused
        expr: avg_over_time(headwater_problem{problem="rdma-unused"}[10m]) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          problem: rdma-unused
          summary: '{{ $labels.instance }}: An RO cannot use RDMA'
          description: Fix the reported cause, and the RO switches by itself. If RDMA is not wanted, set `rdma` to off.
          runbook: docs/operations/rdma.md#when-rdma-is-not-used

      - alert: HeadwaterEmbeddedRdmaUnused
        expr: avg_over_time(headwater_embedded_rdma_fallbacks[10m]) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }}: Embedded replicas cannot use RDMA ({{ $labels.cause }})'
          description: Fix the cause, and the replicas switch by themselves. Their status has the details.
          runbook: docs/operations/rdma.md#when-rdma-is-not-used

      - alert: HeadwaterOverloaded
        expr: sum by (job, namespace, instance) (rate(headwater_errors_total{error="overloaded"}[5m])) > 1
        for: 5m
        labels: { severity: page }
        annotations:
          problem: overloaded
          summary: '{{ $labels.instance }}: Requests are rejected as overloaded'
          description: Check the flush latency, then reduce the load.
          runbook: docs/operations/runbooks.md#reduce-overload

      - alert: HeadwaterConnectionsTurnedAway
        expr: sum by (job, namespace, instance) (increase(headwater_errors_total{error="too-many-connections"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          problem: connections-rejected
          summary: '{{ $labels.instance }}: Connections are rejected'
          description: Raise `connections_max` or the open file limit.
          runbook: docs/operations/runbooks.md#reduce-overload

      - alert: HeadwaterLogLinesDropped
        expr: increase(headwater_log_lines_dropped_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          problem: log-lines-dropped
          summary: '{{ $labels.instance }}: Log lines are dropped'
          description: Check the log collector, or the disk of the log file.
          runbook: docs/operations/monitoring.md#log-output

      - alert: HeadwaterReserveMissing
        expr: headwater_problem{problem="reserve-missing"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: reserve-missing
          summary: '{{ $labels.instance }}: No disk space is reserved for a failover'
          description: Free disk space; until then, this node may be unable to take part in a failover.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterDiskLow
        expr: headwater_problem{problem="disk-low"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          problem: disk-low
          summary: '{{ $labels.instance }}: The disk is nearly full'
          description: Add disk space, truncate or delete shards, or set a retention policy.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterDiskSlow
        expr: headwater_problem{problem="disk-slow"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: disk-slow
          summary: '{{ $labels.instance }}: The disk is slow'
          description: Check the device and its other load; commits and failovers that need this node wait for it.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterCertificateExpiring
        expr: headwater_problem{problem="certificate-expiring"} == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          problem: certificate-expiring
          summary: '{{ $labels.instance }}: A TLS certificate needs renewal'
          description: Replace the named file; with an expired certificate, new connections and failovers fail.
          runbook: docs/operations/runbooks.md#repair-etcd-or-security-files

      - alert: HeadwaterClockJumped
        expr: headwater_problem{problem="clock-jumped"} == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          problem: clock-jumped
          summary: '{{ $labels.instance }}: The wall clock jumped'
          description: Check the host's time synchronization. To restore to a point around the jump, use `--lsn`.
          runbook: docs/operations/backup.md#clock-jumps

      - alert: HeadwaterReadLeaseUnstable
        expr: increase(headwater_read_lease_suspensions_total[15m]) > 5 or increase(headwater_read_lease_expirations_total[15m]) > 5
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }}: Read lease holders repeatedly delay commits'
          description: Find the holder with `headwater status`. Fix its link or load, or turn its `read_lease` off.
          runbook: docs/operations/monitoring.md#read-leases

      - alert: HeadwaterSlowFlush
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(headwater_commit_stage_duration_seconds_bucket{stage="flush"}[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }}: p99 flush latency is {{ $value | humanizeDuration }}'
          description: Every commit waits for a flush. Measure the disk with `headwater doctor --data-dir DIR`.
          runbook: docs/operations/runbooks.md#repair-a-disk

      - alert: HeadwaterArchiveBehind
        expr: >-
          headwater_offset_bytes{position="visible"} - ignoring (position) headwater_offset_bytes{position="archived"}
          > 256 * 1024 * 1024
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }}: The archive lags by {{ $value | humanize1024 }}B'
          description: Check `headwater status`. Beyond `log_keep_bytes`, the archive gets a gap.
          runbook: docs/operations/runbooks.md#repair-the-archive

      - alert: HeadwaterNotServing
        expr: headwater_serving == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }}: The node runs but does not serve'
          description: It is recovering, or waiting for etcd or its peers. Check its log.
          runbook: docs/operations/runbooks.md#repair-replication
