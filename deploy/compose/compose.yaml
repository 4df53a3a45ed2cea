# Three nodes with automatic failover, Prometheus and Grafana: docker compose -f deploy/compose/compose.yaml up
#
# There is no authentication, so ports are published on loopback only. For production, see docs/operations/security.md.
# The service `rw` bootstraps the cluster; `headwater status` shows which node is the primary (RW) now.
# Any node can be, so clients on this host list all three: --nodes 127.0.0.1:7600,127.0.0.1:7601,127.0.0.1:7602
name: headwater

x-node: &node
  image: headwater
  build:
    context: ../..
    dockerfile: deploy/container/Containerfile
  environment: &settings
    HEADWATER_ANONYMOUS: "on"
    # A node with an empty volume joins these instead of bootstrapping a second cluster.
    HEADWATER_PEERS: "rw:7600,ro-1:7600,ro-2:7600"
    HEADWATER_ETCD: "etcd:2379"
    HEADWATER_HTTP_API: "on"
    # The nodes share this volume. It allows a restore to an earlier time, but is lost with this host.
    HEADWATER_ARCHIVE: "/var/backups/headwater"
  depends_on: [etcd]
  restart: unless-stopped
  stop_grace_period: 60s

services:
  rw:
    <<: *node
    command: [rw-node, --name, rw, --advertise, "rw:7600"]
    ports: ["127.0.0.1:7600:7600", "127.0.0.1:7700:7700", "127.0.0.1:7800:7800"]
    volumes: ["rw:/var/lib/headwater", "archive:/var/backups/headwater"]
  ro-1:
    <<: *node
    command: [ro-node, --name, ro-1, --advertise, "ro-1:7600"]
    ports: ["127.0.0.1:7601:7600", "127.0.0.1:7701:7700", "127.0.0.1:7801:7800"]
    volumes: ["ro-1:/var/lib/headwater", "archive:/var/backups/headwater"]
  ro-2:
    <<: *node
    command: [ro-node, --name, ro-2, --advertise, "ro-2:7600"]
    ports: ["127.0.0.1:7602:7600", "127.0.0.1:7702:7700", "127.0.0.1:7802:7800"]
    volumes: ["ro-2:/var/lib/headwater", "archive:/var/backups/headwater"]
  # One member, because all containers share one host. There is no failover while it is down.
  etcd:
    image: quay.io/coreos/etcd:v3.5.21
    command:
      - /usr/local/bin/etcd
      - --name=etcd
      - --data-dir=/var/lib/etcd/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
      - --listen-peer-urls=http://127.0.0.1:2380
      - --initial-advertise-peer-urls=http://127.0.0.1:2380
      - --initial-cluster=etcd=http://127.0.0.1:2380
      - --auto-compaction-retention=1h
    restart: unless-stopped
    volumes: ["etcd:/var/lib/etcd"]
  prometheus:
    image: docker.io/prom/prometheus
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
  grafana:
    image: docker.io/grafana/grafana
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana.yml:/etc/grafana/provisioning/datasources/headwater.yml:ro
      - ./dashboards.yml:/etc/grafana/provisioning/dashboards/headwater.yml:ro
      - ../grafana:/var/lib/grafana/dashboards:ro

volumes:
  rw:
  ro-1:
  ro-2:
  archive:
  etcd:
