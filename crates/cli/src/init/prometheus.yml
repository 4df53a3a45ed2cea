# Run `prometheus --config.file` with this file, or copy the job into your own, with absolute paths.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: headwater-@CLUSTER@
    scheme: https
    tls_config:
      ca_file: ca.pem
    basic_auth:
      username: prometheus
      password_file: prometheus.secret
    file_sd_configs:
      - files: [targets/*.yml]
        # Prometheus can miss the notification of a new file, and by default looks again only after five minutes.
        refresh_interval: 15s
