# What should wake somebody (severity: page), and what can wait until the morning (ticket). Each says what to do; `runbook` is a place in this
# repository. `promtool test rules alerts.test.yml` tries them out.
groups:
  - name: headwater
    rules:
      - alert: HeadwaterNoWrites
        expr: count by (cluster) (headwater_node_info) unless count by (cluster) (headwater_node_info{role="rw"})
        for: 30s
        labels: { severity: page }
        annotations:
          summary: No node of {{ $labels.cluster }} takes writes
          description: The RW is gone. If it does not come back, have another node reign with `headwater promote`.
          runbook: docs/operations.md#promotion

      - alert: HeadwaterRollbackDetected
        expr: headwater_rollback_detected == 1
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} has committed records that its RW has lost'
          description: The RW's disk was rolled back. Keep this RO's data directory, and promote the most up-to-date RO with `headwater promote`.
          runbook: docs/runbooks.md#recover-from-a-rolled-back-disk

      - alert: HeadwaterDiskFull
        expr: headwater_disk_full == 1
        labels: { severity: page }
        annotations:
          summary: The disk of {{ $labels.instance }} is full, and writes are refused
          description: Make room on the RW's disk. It goes on by itself.
          runbook: docs/operations.md#disk

      - alert: HeadwaterTooFewReplicas
        expr: headwater_commit_replicas > 0 unless on (instance) headwater_commit_replicas <= on (instance) sum by (instance) (headwater_replica_counts)
        for: 30s
        labels: { severity: page }
        annotations:
          summary: Writes to {{ $labels.instance }} wait for ROs that are not there
          description: Start ROs until as many follow as a commit waits for. `headwater status` says why one does not count.
          runbook: docs/operations.md#membership

      - alert: HeadwaterOverloaded
        expr: sum by (instance) (rate(headwater_errors_total{error="overloaded"}[5m])) > 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} refuses writes: too many at once'
          description: Look at the time of a flush first, then at who writes so much.
          runbook: docs/monitoring.md#alerts

      - alert: HeadwaterNodeDown
        expr: up{job="headwater"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: Start it again; it catches up by itself. If it is gone for good, take it off the members with `headwater forget`.
          runbook: docs/operations.md#starting-and-stopping

      - alert: HeadwaterReplicaCutOff
        expr: headwater_upstream_connected == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} is not attached to its RW'
          description: It answers no strong reads. `headwater status` says why it is not attached.
          runbook: docs/troubleshooting.md

      - alert: HeadwaterReplicaBehind
        expr: headwater_lag_seconds > 10 and on (instance) headwater_upstream_connected == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} is {{ $value | humanizeDuration }} behind'
          description: Its network, its disk or its processor is too slow for what is written, or it is catching up after a start.
          runbook: docs/operations.md#status

      - alert: HeadwaterReplicaDoesNotCount
        expr: headwater_replica_counts == 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: No commit may rest on {{ $labels.replica }} at {{ $labels.address }}
          description: It keeps no log, or a member that is away has not heard of it; `headwater status` says which.
          runbook: docs/operations.md#membership

      - alert: HeadwaterReadLeaseMissing
        expr: sum by (instance) (headwater_read_lease_state{state=~"waiting|suspended|unsupported"}) == 1 and on (instance) headwater_upstream_connected == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} requests a read lease and has none'
          description: Its strong reads cost a round trip to the RW. `headwater status` shows the lease state.
          runbook: docs/monitoring.md#read-leases

      - alert: HeadwaterReadLeaseUnstable
        expr: increase(headwater_read_lease_suspensions_total[15m]) > 5 or increase(headwater_read_lease_expirations_total[15m]) > 5
        labels: { severity: ticket }
        annotations:
          summary: Read lease holders repeatedly delay commits on {{ $labels.instance }}
          description: Find the RO with `headwater status`. Fix its link or load, or turn its read_lease off.
          runbook: docs/monitoring.md#read-leases

      - alert: HeadwaterSlowFlush
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(headwater_commit_stage_duration_seconds_bucket{stage="flush"}[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a flush
          description: Every commit waits for it. `headwater doctor --data-dir DIR` measures the disk by itself.
          runbook: docs/operations.md#disk

      - alert: HeadwaterArchiveBehind
        expr: headwater_position_bytes{position="visible"} - on (instance) headwater_position_bytes{position="archived"} > 256 * 1024 * 1024
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The archive lacks {{ $value | humanize1024 }}B of the log of {{ $labels.instance }}
          description: The RW's log says why it cannot be written. Past log_keep_bytes the archive gets a gap.
          runbook: docs/backup.md

      - alert: HeadwaterConnectionsTurnedAway
        expr: sum by (instance) (increase(headwater_errors_total{error="too-many-connections"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} turns clients away: too many connections'
          description: Raise connections_max, or the limit of open files.
          runbook: docs/configuration.md#network

      - alert: HeadwaterLogLinesDropped
        expr: increase(headwater_log_lines_dropped_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} drops log lines'
          description: Its standard error is blocked or fails. Check the log collector, or the disk of the log file.
          runbook: docs/monitoring.md#log-output

      - alert: HeadwaterUnsafe
        expr: headwater_fsync_off == 1
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} does not flush what it writes'
          description: A crash of its host loses what was acknowledged. Start it without `fsync = "off"`.
          runbook: docs/configuration.md#storage
