# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: the RW is gone, and another cluster's is not
    interval: 15s
    input_series:
      - series: headwater_node_info{cluster="a", role="rw", instance="a1"}
        values: 1x4 _x20
      - series: headwater_node_info{cluster="a", role="ro", instance="a2"}
        values: 1x24
      - series: headwater_node_info{cluster="b", role="rw", instance="b1"}
        values: 1x24
    promql_expr_test:
      - expr: ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"}
        eval_time: 7m
        exp_samples: [
          { labels: 'ALERTS{alertname="HeadwaterNoWrites", alertstate="firing", severity="page", cluster="a"}', value: 1 },
        ]

  - name: a commit waits for two ROs, and one counts; for one, it is enough; for none, none is missed
    interval: 15s
    input_series:
      - { series: 'headwater_commit_replicas{instance="two"}', values: 2x24 }
      - { series: 'headwater_replica_counts{instance="two", replica="x"}', values: 1x24 }
      - { series: 'headwater_replica_counts{instance="two", replica="y"}', values: 0x24 }
      - { series: 'headwater_commit_replicas{instance="alone"}', values: 1x24 }
      - { series: 'headwater_commit_replicas{instance="one"}', values: 1x24 }
      - { series: 'headwater_replica_counts{instance="one", replica="x"}', values: 1x24 }
      - { series: 'headwater_commit_replicas{instance="none"}', values: 0x24 }
    promql_expr_test:
      - expr: ALERTS{alertname="HeadwaterTooFewReplicas", alertstate="firing"}
        eval_time: 2m
        exp_samples: [
          { labels: 'ALERTS{alertname="HeadwaterTooFewReplicas", alertstate="firing", severity="page", instance="two"}', value: 1 },
          { labels: 'ALERTS{alertname="HeadwaterTooFewReplicas", alertstate="firing", severity="page", instance="alone"}', value: 1 },
        ]

  - name: an RO that is behind, and one that is cut off, of which there is another alert
    interval: 15s
    input_series:
      - { series: 'headwater_lag_seconds{instance="slow"}', values: 20x24 }
      - { series: 'headwater_upstream_connected{instance="slow"}', values: 1x24 }
      - { series: 'headwater_lag_seconds{instance="cut"}', values: 20x24 }
      - { series: 'headwater_upstream_connected{instance="cut"}', values: 0x24 }
    promql_expr_test:
      - expr: ALERTS{alertname="HeadwaterReplicaBehind", alertstate="firing"}
        eval_time: 5m
        exp_samples: [
          { labels: 'ALERTS{alertname="HeadwaterReplicaBehind", alertstate="firing", severity="ticket", instance="slow"}', value: 1 },
        ]
      - expr: ALERTS{alertname="HeadwaterReplicaCutOff", alertstate="firing"}
        eval_time: 5m
        exp_samples: [
          { labels: 'ALERTS{alertname="HeadwaterReplicaCutOff", alertstate="firing", severity="ticket", instance="cut"}', value: 1 },
        ]

  - name: slow flushes
    interval: 1m
    input_series:
      - { series: 'headwater_commit_stage_duration_seconds_bucket{instance="a", stage="flush", le="0.065536"}', values: 0x30 }
      - { series: 'headwater_commit_stage_duration_seconds_bucket{instance="a", stage="flush", le="0.262144"}', values: 0+60x30 }
      - { series: 'headwater_commit_stage_duration_seconds_bucket{instance="a", stage="flush", le="+Inf"}', values: 0+60x30 }
    promql_expr_test:
      - expr: ALERTS{alertname="HeadwaterSlowFlush", alertstate="firing"}
        eval_time: 20m
        exp_samples: [
          { labels: 'ALERTS{alertname="HeadwaterSlowFlush", alertstate="firing", severity="ticket", instance="a"}', value: 1 },
        ]

  - name: an attached RO has no read lease, across a change of state
    interval: 1m
    input_series:
      - { series: 'headwater_read_lease_state{instance="slow", state="waiting"}', values: 1x5 0x9 }
      - { series: 'headwater_read_lease_state{instance="slow", state="suspended"}', values: 0x5 1x9 }
      - { series: 'headwater_upstream_connected{instance="slow"}', values: 1x15 }
      - { series: 'headwater_read_lease_state{instance="holder", state="held"}', values: 1x15 }
      - { series: 'headwater_read_lease_state{instance="holder", state="waiting"}', values: 0x15 }
      - { series: 'headwater_upstream_connected{instance="holder"}', values: 1x15 }
      - { series: 'headwater_read_lease_state{instance="cut", state="waiting"}', values: 1x15 }
      - { series: 'headwater_upstream_connected{instance="cut"}', values: 0x15 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HeadwaterReadLeaseMissing", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{instance="slow"}', value: 1 }]

  - name: RDMA stays unused or keeps failing; one short fallback does not alert
    interval: 1m
    input_series:
      - { series: 'headwater_problem{instance="flapping", problem="rdma-unused"}', values: 1x3 0 1x3 0 1x3 0 1x3 0 1x3 }
      - { series: 'headwater_problem{instance="once", problem="rdma-unused"}', values: 0x12 1x2 0x8 }
      - { series: 'headwater_embedded_rdma_fallbacks{instance="rw", cause="mtu"}', values: 2x24 }
      - { series: 'headwater_embedded_rdma_fallbacks{instance="rw", cause="address"}', values: 0x24 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname=~"Headwater.*RdmaUnused", alertstate="firing"})
        eval_time: 22m
        exp_samples: [{ labels: '{instance="flapping"}', value: 1 }, { labels: '{instance="rw"}', value: 1 }]

  - name: read leases are lost repeatedly; a single loss does not alert
    interval: 1m
    input_series:
      - { series: 'headwater_read_lease_suspensions_total{instance="slow"}', values: 0+1x15 }
      - { series: 'headwater_read_lease_expirations_total{instance="crashing"}', values: 0+1x15 }
      - { series: 'headwater_read_lease_expirations_total{instance="once"}', values: 0x5 1x9 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HeadwaterReadLeaseUnstable", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{instance="slow"}', value: 1 }, { labels: '{instance="crashing"}', value: 1 }]

  - name: log lines are being dropped; earlier drops do not alert
    interval: 1m
    input_series:
      - { series: 'headwater_log_lines_dropped_total{instance="blocked"}', values: 0+5x20 }
      - { series: 'headwater_log_lines_dropped_total{instance="recovered"}', values: 0 9x19 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HeadwaterLogLinesDropped", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{instance="blocked"}', value: 1 }]

  - name: exhausted memory pages at once; low memory must last
    interval: 1m
    input_series:
      - { series: 'headwater_problem{instance="rw", problem="memory-full"}', values: 0x9 1 }
      - { series: 'headwater_problem{instance="ro", problem="replica-too-small"}', values: 0x9 1 }
      - { series: 'headwater_problem{instance="lasting", problem="memory-low"}', values: 1x10 }
      - { series: 'headwater_problem{instance="brief", problem="memory-low"}', values: 0x8 1 1 }
    promql_expr_test:
      - expr: count by (instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [
          { labels: '{instance="rw", severity="page"}', value: 1 },
          { labels: '{instance="ro", severity="page"}', value: 1 },
          { labels: '{instance="lasting", severity="ticket"}', value: 1 },
        ]

  - name: history problems alert unless the node fixes them; peaks between evictions do not
    interval: 1m
    input_series:
      - { series: 'headwater_problem{instance="no-copy", problem="history-corrupt"}', values: 1x10 }
      - { series: 'headwater_problem{instance="repairing", problem="history-corrupt"}', values: 0x8 1 1 }
      - { series: 'headwater_problem{instance="lasting", problem="history-failing"}', values: 1x10 }
      - { series: 'headwater_problem{instance="brief", problem="history-failing"}', values: 0x8 1 1 }
      - { series: 'headwater_problem{instance="lasting", problem="offload-failing"}', values: 1x10 }
      - { series: 'headwater_problem{instance="brief", problem="offload-failing"}', values: 0x8 1 1 }
      - { series: 'headwater_problem{instance="evicting", problem="memory-low"}', values: 1 1 1 0 1 1 1 0 1 1 1 }
    promql_expr_test:
      - expr: count by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="HeadwaterHistoryCorrupt", instance="no-copy", severity="page"}', value: 1 }
          - { labels: '{alertname="HeadwaterOffloadFailing", instance="lasting", severity="page"}', value: 1 }
          - { labels: '{alertname="HeadwaterHistoryFailing", instance="lasting", severity="ticket"}', value: 1 }

  - name: unenforced retention and a clock in doubt alert only if they last
    interval: 1m
    input_series:
      - { series: 'headwater_problem{instance="lasting", problem="retention-unenforced"}', values: 1x20 }
      - { series: 'headwater_problem{instance="brief", problem="retention-unenforced"}', values: 0x9 1x10 }
      - { series: 'headwater_problem{instance="ahead", problem="retention-clock"}', values: 0x17 1x2 }
      - { series: 'headwater_problem{instance="starting", problem="retention-clock"}', values: 0x19 1 }
    promql_expr_test:
      - expr: count by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="HeadwaterRetentionClock", instance="ahead", severity="page"}', value: 1 }
          - { labels: '{alertname="HeadwaterRetentionUnenforced", instance="lasting", severity="ticket"}', value: 1 }

  - name: a rollback pages at once
    interval: 15s
    input_series:
      - { series: 'headwater_rollback_detected{instance="ahead"}', values: 0 1 }
      - { series: 'headwater_rollback_detected{instance="healthy"}', values: 0 0 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HeadwaterRollbackDetected", alertstate="firing", severity="page"})
        eval_time: 15s
        exp_samples: [{ labels: '{instance="ahead"}', value: 1 }]

  - name: lasting problems alert; brief ones do not
    interval: 1m
    input_series:
      - { series: 'headwater_problem{instance="lasting", problem="disk-stalled"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="disk-stalled"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="archive-gap"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="archive-gap"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="archive-failing"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="archive-failing"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="archive-late"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="archive-late"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="checkpoint-failing"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="checkpoint-failing"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="etcd-unavailable"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="etcd-unavailable"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="reload-failing"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="reload-failing"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="certificate-invalid"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="certificate-invalid"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="reserve-missing"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="reserve-missing"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="disk-slow"}', values: 1x15 }
      - { series: 'headwater_problem{instance="lasting", problem="disk-low"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="disk-slow"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="brief", problem="disk-low"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="certificate-expiring"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="certificate-expiring"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="log-in-doubt"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="log-in-doubt"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="failover-impossible"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="failover-impossible"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="writes-lost"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="writes-lost"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="clock-jumped"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="clock-jumped"}', values: 0x14 1 }
      - { series: 'headwater_problem{instance="lasting", problem="member-missing"}', values: 1x15 }
      - { series: 'headwater_problem{instance="brief", problem="member-missing"}', values: 0x14 1 }
    promql_expr_test:
      - expr: count by (alertname, instance, problem) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="HeadwaterDiskStalled", instance="lasting", problem="disk-stalled"}', value: 1 }
          - { labels: '{alertname="HeadwaterArchiveGap", instance="lasting", problem="archive-gap"}', value: 1 }
          - { labels: '{alertname="HeadwaterArchiveFailing", instance="lasting", problem="archive-failing"}', value: 1 }
          - { labels: '{alertname="HeadwaterArchiveLate", instance="lasting", problem="archive-late"}', value: 1 }
          - { labels: '{alertname="HeadwaterCheckpointFailing", instance="lasting", problem="checkpoint-failing"}', value: 1 }
          - { labels: '{alertname="HeadwaterEtcdUnavailable", instance="lasting", problem="etcd-unavailable"}', value: 1 }
          - { labels: '{alertname="HeadwaterReloadFailing", instance="lasting", problem="reload-failing"}', value: 1 }
          - { labels: '{alertname="HeadwaterCertificateInvalid", instance="lasting", problem="certificate-invalid"}', value: 1 }
          - { labels: '{alertname="HeadwaterReserveMissing", instance="lasting", problem="reserve-missing"}', value: 1 }
          - { labels: '{alertname="HeadwaterDiskSlow", instance="lasting", problem="disk-slow"}', value: 1 }
          - { labels: '{alertname="HeadwaterDiskLow", instance="lasting", problem="disk-low"}', value: 1 }
          - { labels: '{alertname="HeadwaterCertificateExpiring", instance="lasting", problem="certificate-expiring"}', value: 1 }
          - { labels: '{alertname="HeadwaterLogInDoubt", instance="lasting", problem="log-in-doubt"}', value: 1 }
          - { labels: '{alertname="HeadwaterFailoverImpossible", instance="lasting", problem="failover-impossible"}', value: 1 }
          - { labels: '{alertname="HeadwaterWritesLost", instance="lasting", problem="writes-lost"}', value: 1 }
          - { labels: '{alertname="HeadwaterClockJumped", instance="lasting", problem="clock-jumped"}', value: 1 }
          - { labels: '{alertname="HeadwaterMemberMissing", instance="lasting", problem="member-missing"}', value: 1 }

  - name: two RWs, a stuck start, an expired quorum lease, and ROs that never caught up or do not count
    interval: 1m
    input_series:
      - { series: 'headwater_node_info{cluster="a", role="rw", instance="old"}', values: 1x20 }
      - { series: 'headwater_node_info{cluster="a", role="rw", instance="new"}', values: 1x20 }
      - { series: 'headwater_serving{instance="stuck"}', values: 0x20 }
      - { series: 'headwater_problem{instance="old", problem="too-few-replicas"}', values: 1x20 }
      - { series: 'headwater_problem{instance="never", problem="lagging"}', values: 1x20 }
      - { series: 'headwater_problem{instance="slightly", problem="lagging"}', values: 1x20 }
      - { series: 'headwater_lag_seconds{instance="slightly"}', values: 2x20 }
      - { series: 'headwater_replica_counts{instance="new", replica="member"}', values: 0x20 }
      - { series: 'headwater_problem{instance="new", problem="replica-uncounted"}', values: 1x20 }
      - { series: 'headwater_replica_counts{instance="old", replica="diskless"}', values: 0x20 }
      - { series: 'headwater_problem{instance="old", problem="replica-uncounted"}', values: 0x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="HeadwaterStaleRw"}', value: 1 }
          - { labels: '{alertname="HeadwaterNotServing", instance="stuck"}', value: 1 }
          - { labels: '{alertname="HeadwaterTooFewReplicas", instance="old"}', value: 1 }
          - { labels: '{alertname="HeadwaterReplicaBehind", instance="never"}', value: 1 }
          - { labels: '{alertname="HeadwaterReplicaDoesNotCount", instance="new"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'headwater_node_info{instance="set", cluster="a"}', values: 1x20 }
      - { series: 'headwater_archive_configured{instance="set"}', values: 1x20 }
      - { series: 'headwater_node_info{instance="unset", cluster="a"}', values: 1x20 }
      - { series: 'headwater_archive_configured{instance="unset"}', values: 0x20 }
      - { series: 'headwater_node_info{instance="unarchived", cluster="b"}', values: 1x20 }
      - { series: 'headwater_archive_configured{instance="unarchived"}', values: 0x20 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="HeadwaterArchiveUnset", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{instance="unset"}', value: 1 }

  - name: clusters with one name are independent, and each outage pages once
    interval: 1m
    input_series:
      - { series: 'headwater_node_info{job="headwater", instance="a1", cluster="headwater", cluster_id="a", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="headwater", instance="b1", cluster="headwater", cluster_id="b", role="rw"}', values: 1x4 stale }
      - { series: 'headwater_node_info{job="headwater", instance="b2", cluster="headwater", cluster_id="b", role="ro"}', values: 1x4 stale }
      - { series: 'headwater_node_info{job="headwater", namespace="well", instance="n", cluster="headwater", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="headwater", namespace="vanished", instance="n", cluster="headwater", role="rw"}', values: 1x4 stale }
      - { series: 'headwater_node_info{job="headwater-down", instance="n", cluster="headwater", role="rw"}', values: 1x4 stale }
      - { series: 'up{job="headwater-down", instance="n"}', values: 1x4 0x5 }
      - { series: 'up{job="headwater-never-seen", instance="m"}', values: _x5 0x5 }
      - { series: 'up{job="other", instance="m"}', values: 0x10 }
    promql_expr_test:
      - expr: count by (alertname, job, namespace, cluster_id) (ALERTS{severity="page", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, job, namespace, cluster_id) (ALERTS{severity="page", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="HeadwaterNoWrites", job="headwater", cluster_id="b"}', value: 1 }
          - { labels: '{alertname="HeadwaterNoWrites", job="headwater", namespace="vanished"}', value: 1 }
          - { labels: '{alertname="HeadwaterNoWrites", job="headwater-down"}', value: 1 }
          - { labels: '{alertname="HeadwaterNoWrites", job="headwater-never-seen"}', value: 1 }
      - expr: count by (job) (ALERTS{alertname="HeadwaterNodeDown", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{job="headwater-down"}', value: 1 }
          - { labels: '{job="headwater-never-seen"}', value: 1 }

  - name: upgrades, new ROs and replaced clusters do not page; two RWs of any versions do
    interval: 1m
    input_series:
      - { series: 'headwater_node_info{job="old-rw", instance="1", cluster="headwater", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="old-rw", instance="2", cluster="headwater", cluster_id="a", role="ro"}', values: 1x10 }
      - { series: 'headwater_node_info{job="new-rw", instance="1", cluster="headwater", cluster_id="a", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="new-rw", instance="2", cluster="headwater", role="ro"}', values: 1x10 }
      - { series: 'headwater_node_info{job="replaced", instance="1", cluster="before", cluster_id="a", role="rw"}', values: 1x2 stale }
      - { series: 'headwater_node_info{job="replaced", instance="1", cluster="after", cluster_id="b", role="rw"}', values: _x3 1x7 }
      - { series: 'headwater_node_info{job="pods", pod="p", instance="1", cluster="headwater", cluster_id="a", role="rw"}', values: 1x2 stale }
      - { series: 'headwater_node_info{job="pods", pod="p", instance="2", cluster="headwater", cluster_id="b", role="rw"}', values: _x3 1x7 }
      - { series: 'headwater_node_info{job="mixed", instance="1", cluster="headwater", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="mixed", instance="2", cluster="headwater", cluster_id="a", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="split", instance="1", cluster="headwater", cluster_id="a", role="rw"}', values: 1x10 }
      - { series: 'headwater_node_info{job="split", instance="2", cluster="headwater", cluster_id="a", role="rw"}', values: 1x10 }
    promql_expr_test:
      - expr: count by (alertname, job, namespace, cluster_id) (ALERTS{severity="page", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="HeadwaterStaleRw", job="mixed"}', value: 1 }
          - { labels: '{alertname="HeadwaterStaleRw", job="split", cluster_id="a"}', value: 1 }

  - name: nodes with one instance name in two namespaces are independent, and a gap between epochs is no lag
    interval: 1m
    input_series:
      - { series: 'headwater_commit_replicas{namespace="a", instance="n"}', values: 1x20 }
      - { series: 'headwater_replica_counts{namespace="a", instance="n", replica="x"}', values: 0x20 }
      - { series: 'headwater_problem{namespace="a", instance="n", problem="replica-uncounted"}', values: 1x20 }
      - { series: 'headwater_lag_seconds{namespace="a", instance="n"}', values: 20x20 }
      - { series: 'headwater_upstream_connected{namespace="a", instance="n"}', values: 1x20 }
      - { series: 'headwater_offset_bytes{namespace="a", instance="n", position="visible"}', values: 1e12x20 }
      - { series: 'headwater_offset_bytes{namespace="a", instance="n", position="archived"}', values: 8x20 }
      - { series: 'headwater_commit_replicas{namespace="b", instance="n"}', values: 1x20 }
      - { series: 'headwater_replica_counts{namespace="b", instance="n", replica="x"}', values: 1x20 }
      - { series: 'headwater_problem{namespace="b", instance="n", problem="replica-uncounted"}', values: 0x20 }
      - { series: 'headwater_lag_seconds{namespace="b", instance="n"}', values: 20x20 }
      - { series: 'headwater_upstream_connected{namespace="b", instance="n"}', values: 0x20 }
      - { series: 'headwater_position_bytes{namespace="b", instance="n", position="visible"}', values: 1e12x20 }
      - { series: 'headwater_position_bytes{namespace="b", instance="n", position="archived"}', values: 8x20 }
      - { series: 'headwater_offset_bytes{namespace="b", instance="n", position="visible"}', values: 800x20 }
      - { series: 'headwater_offset_bytes{namespace="b", instance="n", position="archived"}', values: 8x20 }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="HeadwaterTooFewReplicas", namespace="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterReplicaDoesNotCount", namespace="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterReplicaBehind", namespace="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterArchiveBehind", namespace="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterReplicaCutOff", namespace="b"}', value: 1 }

  - name: one cluster's users differ for good, and another's lease during a rolling change
    interval: 1m
    input_series:
      - { series: 'headwater_node_info{instance="a1", cluster="a"}', values: 1x70 }
      - { series: 'headwater_node_info{instance="a2", cluster="a"}', values: 1x70 }
      - { series: 'headwater_setting_info{instance="a1", setting="users", value="0f"}', values: 1x70 }
      - { series: 'headwater_setting_info{instance="a2", setting="users", value="f0"}', values: 1x70 }
      - { series: 'headwater_node_info{instance="b1", cluster="b"}', values: 1x70 }
      - { series: 'headwater_node_info{instance="b2", cluster="b"}', values: 1x70 }
      - { series: 'headwater_setting_info{instance="b1", setting="lease", value="1s"}', values: 1x70 }
      - { series: 'headwater_setting_info{instance="b2", setting="lease", value="2s"}', values: 1x30 }
      - { series: 'headwater_setting_info{instance="b2", setting="lease", value="1s"}', values: _x30 1x40 }
    promql_expr_test:
      - expr: count by (cluster, setting) (ALERTS{alertname="HeadwaterSettingsDiffer", alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{cluster="a", setting="users"}', value: 1 }
