# Lets the Prometheus Operator scrape the nodes of ../kubernetes/headwater.yaml. Metrics require a user, so add one to
# users.toml before you create or update the secret `headwater`. In the nodes' namespace:
#
#   password=$(headwater user prometheus --role reader --file users.toml)
#   kubectl create secret generic headwater-metrics --from-literal=username=prometheus --from-literal=password="$password"
#   kubectl apply -f deploy/kubernetes-monitoring/podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: headwater
  # Add the labels that your Prometheus's podMonitorSelector requires.
  labels: {app.kubernetes.io/name: headwater}
spec:
  # The alerts expect job="headwater".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {app.kubernetes.io/name: headwater}
  podMetricsEndpoints:
    # With TLS, add `scheme: https`, and a `tlsConfig` with the CA and a `serverName` that every certificate lists.
    - port: http
      basicAuth:
        username: {name: headwater-metrics, key: username}
        password: {name: headwater-metrics, key: password}
