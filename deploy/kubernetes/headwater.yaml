# Three voters, a reader, and three etcd members for automatic failover. The pods meet the `restricted` Pod Security Standard.
# First create the cluster secret and the users (docs/operations/security.md), and name a bucket for backups (backup.md):
#
#   kubectl create secret generic headwater --from-file=secret=secret --from-file=users.toml=users.toml
#   kubectl create secret generic headwater-archive --from-literal=HEADWATER_ARCHIVE=s3://BUCKET/PREFIX \
#     --from-literal=AWS_REGION=REGION --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#   kubectl apply -f deploy/kubernetes/headwater.yaml
#
# Without the secret headwater-archive, the cluster runs without backups. If you add it later, restart the pods.
# To change the read capacity, run `kubectl scale statefulset headwater-reader --replicas N`. Do not scale headwater.
# For RDMA, apply ../kubernetes-rdma instead. For Prometheus, see ../kubernetes-monitoring.
# The first pod bootstraps the cluster; `headwater status` shows which node is the primary (RW) now.
# PostgreSQL clients find it with: port=7700 target_session_attrs=read-write
# host=headwater-0.headwater.NAMESPACE.svc,headwater-1.headwater.NAMESPACE.svc,headwater-2.headwater.NAMESPACE.svc
apiVersion: v1
kind: Service
metadata:
  name: headwater
  labels: {app.kubernetes.io/name: headwater}
spec:
  clusterIP: None
  # Nodes find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: headwater}
  ports:
    - {name: native, port: 7600}
    - {name: postgres, port: 7700}
    - {name: http, port: 7800}
---
# For reads: any node that can serve strong reads.
apiVersion: v1
kind: Service
metadata:
  name: headwater-read
  labels: {app.kubernetes.io/name: headwater}
spec:
  selector: {app.kubernetes.io/name: headwater}
  ports:
    - {name: native, port: 7600}
    - {name: postgres, port: 7700}
    - {name: http, port: 7800}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: headwater
  labels: {app.kubernetes.io/name: headwater}
data:
  node.toml: |
    listen = "0.0.0.0:7600"
    data_dir = "/var/lib/headwater"
    secret_file = "/run/headwater/secret"
    users = "/run/headwater/users.toml"
    http_api = "on"
    etcd = "headwater-etcd-0.headwater-etcd:2379,headwater-etcd-1.headwater-etcd:2379,headwater-etcd-2.headwater-etcd:2379"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: headwater
  labels: {app.kubernetes.io/name: headwater}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: headwater}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: NotIn, values: [reader]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headwater
  labels: {app.kubernetes.io/name: headwater}
spec:
  serviceName: headwater
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: headwater}
  template:
    metadata:
      labels: {app.kubernetes.io/name: headwater}
    spec:
      terminationGracePeriodSeconds: 60
      # Release 0.1.0 rejects the HEADWATER_* variables that service links inject.
      enableServiceLinks: false
      securityContext:
        runAsUser: 7600
        runAsGroup: 7600
        fsGroup: 7600
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: headwater}
      containers:
        - name: node
          # Build it with deploy/container/Containerfile, and prefix the name of your registry.
          image: headwater:0.2.0
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          envFrom:
            - secretRef: {name: headwater-archive, optional: true}
          # Clients are redirected to the advertised name, so it must resolve in every namespace.
          # Only the first pod may bootstrap, and only if its volume, its peers and etcd know of no cluster.
          command:
            - /bin/sh
            - -c
            - |
              case $HOSTNAME in *-0) set -- rw-node ;; *) set -- ro-node ;; esac
              suffix=headwater.$POD_NAMESPACE.svc:7600
              exec "$@" --config /etc/headwater/node.toml --name "$HOSTNAME" \
                --advertise "$HOSTNAME.headwater.$POD_NAMESPACE.svc:7600" \
                --peers "headwater-0.$suffix,headwater-1.$suffix,headwater-2.$suffix"
          ports:
            - {name: native, containerPort: 7600}
            - {name: postgres, containerPort: 7700}
            - {name: http, containerPort: 7800}
          # Startup reads a checkpoint and replays the log, and has no time limit.
          # With TLS, add `scheme: HTTPS` to both probes.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            failureThreshold: 2
          # The memory quota follows the limit. Keep the request equal to it: pods above their request are evicted first.
          resources:
            requests: {cpu: "1", memory: 8Gi}
            limits: {memory: 8Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/headwater}
            - {name: config, mountPath: /etc/headwater}
            - {name: secret, mountPath: /run/headwater, readOnly: true}
      volumes:
        - name: config
          configMap: {name: headwater}
        - name: secret
          secret: {secretName: headwater, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
---
# Read replicas that count toward no quorum. Scale this set freely, and keep its pods like those above.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headwater-reader
  labels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: reader}
spec:
  serviceName: headwater
  # Without `replicas`, the set starts with one pod, and applying this file again keeps its size.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: reader}
  template:
    metadata:
      labels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: reader}
    spec:
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      securityContext:
        runAsUser: 7600
        runAsGroup: 7600
        fsGroup: 7600
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: headwater}
      containers:
        - name: node
          image: headwater:0.2.0
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          envFrom:
            - secretRef: {name: headwater-archive, optional: true}
          command:
            - /bin/sh
            - -c
            - |
              suffix=headwater.$POD_NAMESPACE.svc:7600
              exec ro-node --voter off --config /etc/headwater/node.toml --name "$HOSTNAME" \
                --advertise "$HOSTNAME.headwater.$POD_NAMESPACE.svc:7600" \
                --peers "headwater-0.$suffix,headwater-1.$suffix,headwater-2.$suffix"
          ports:
            - {name: native, containerPort: 7600}
            - {name: postgres, containerPort: 7700}
            - {name: http, containerPort: 7800}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: "1", memory: 8Gi}
            limits: {memory: 8Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/headwater}
            - {name: config, mountPath: /etc/headwater}
            - {name: secret, mountPath: /run/headwater, readOnly: true}
      volumes:
        - name: config
          configMap: {name: headwater}
        - name: secret
          secret: {secretName: headwater, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: headwater-etcd
  labels: {app.kubernetes.io/name: headwater-etcd}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: headwater-etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: headwater-etcd
  labels: {app.kubernetes.io/name: headwater-etcd}
spec:
  # This etcd has no authentication, so the policy admits only the nodes and etcd's own members. If the network plugin
  # does not enforce policies, enable TLS and authentication in etcd: see the etcd settings in `rw-node --help`.
  podSelector:
    matchLabels: {app.kubernetes.io/name: headwater-etcd}
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: headwater}
      ports: [{port: 2379}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: headwater-etcd}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: headwater-etcd
  labels: {app.kubernetes.io/name: headwater-etcd}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: headwater-etcd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headwater-etcd
  labels: {app.kubernetes.io/name: headwater-etcd}
spec:
  serviceName: headwater-etcd
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: headwater-etcd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: headwater-etcd}
    spec:
      enableServiceLinks: false
      securityContext:
        runAsUser: 2379
        runAsGroup: 2379
        fsGroup: 2379
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: headwater-etcd}
      containers:
        # Replace a member that loses its volume: run `etcdctl member remove` and `etcdctl member add`, then start it
        # with --initial-cluster-state=existing.
        - name: etcd
          image: quay.io/coreos/etcd:v3.5.21
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          command:
            - /usr/local/bin/etcd
            - --name=$(POD)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).headwater-etcd:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).headwater-etcd:2380
            - --initial-cluster=headwater-etcd-0=http://headwater-etcd-0.headwater-etcd:2380,headwater-etcd-1=http://headwater-etcd-1.headwater-etcd:2380,headwater-etcd-2=http://headwater-etcd-2.headwater-etcd:2380
            - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          readinessProbe:
            httpGet: {path: /health, port: client}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
