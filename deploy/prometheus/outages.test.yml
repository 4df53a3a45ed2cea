# promtool test rules outages.test.yml
# Outages of days. They are apart from alerts.test.yml, because the evaluation interval applies to a whole file.
rule_files: [alerts.yml]
evaluation_interval: 1h

tests:
  - name: an outage pages for as long as the targets exist, and for a day after they vanish
    interval: 1h
    input_series:
      - { series: 'headwater_node_info{job="headwater", instance="a", cluster="headwater", cluster_id="well", role="rw"}', values: 1x60 }
      - { series: 'up{job="headwater", instance="a"}', values: 1x60 }
      - { series: 'headwater_node_info{job="headwater", instance="b", cluster="headwater", cluster_id="down", role="rw"}', values: 1 1 }
      - { series: 'up{job="headwater", instance="b"}', values: 1 1 0x53 }
      - { series: 'headwater_node_info{job="headwater", instance="c", cluster="headwater", cluster_id="vanished", role="rw"}', values: 1 1 }
      - { series: 'up{job="headwater", instance="c"}', values: 1 1 }
    promql_expr_test:
      - expr: count by (cluster_id) (ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"})
        eval_time: 24h
        exp_samples:
          - { labels: '{cluster_id="down"}', value: 1 }
          - { labels: '{cluster_id="vanished"}', value: 1 }
      - expr: count by (cluster_id) (ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"})
        eval_time: 26h
        exp_samples:
          - { labels: '{cluster_id="down"}', value: 1 }
      - expr: count by (cluster_id) (ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"})
        eval_time: 55h
        exp_samples:
          - { labels: '{cluster_id="down"}', value: 1 }
      - expr: count by (cluster_id) (ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"})
        eval_time: 57h
        exp_samples: []

  - name: a job that has never shown a node pages, unless it scrapes another program
    interval: 1h
    input_series:
      - { series: 'up{job="headwater-down", instance="a"}', values: 0x3 }
      - { series: 'up{job="headwater-recovering", instance="a"}', values: 1x3 }
      - { series: 'headwater_serving{job="headwater-recovering", instance="a"}', values: 0x3 }
      - { series: 'up{job="headwater-etcd", instance="a"}', values: 1x3 }
      - { series: 'up{job="headwater-etcd", instance="b"}', values: 0x3 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="HeadwaterNoWrites", alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{job="headwater-down"}', value: 1 }
          - { labels: '{job="headwater-recovering"}', value: 1 }
