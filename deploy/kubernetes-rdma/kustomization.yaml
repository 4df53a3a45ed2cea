# The cluster of ../kubernetes/headwater.yaml, replicating over RDMA. Create its secret, set the two names marked
# CHANGE, and then:
#
#   kubectl apply -k deploy/kubernetes-rdma
#
# The cluster needs an RDMA device plugin, Multus, and a network on the RDMA device. The overlay adds the plugin's
# resource and a second interface to each pod, and runs the node as root with the single capability IPC_LOCK.
# The Pod Security Standards `baseline` and `restricted` forbid that capability.
#
# It has only been applied to an API server. Neither it nor the image has been run with an RDMA device.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  - target: {kind: StatefulSet, labelSelector: app.kubernetes.io/name=headwater}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: headwater
      spec:
        template:
          metadata:
            annotations:
              # CHANGE: a NetworkAttachmentDefinition (ipoib, macvlan or SR-IOV) that gives each pod an address on the
              # RDMA device. Nodes discover it; all other traffic stays on the pod network.
              k8s.v1.cni.cncf.io/networks: headwater-rdma
          spec:
            containers:
              - name: node
                # On lossless RoCE, add: env: [{name: HEADWATER_RDMA_TOS, value: "106"}]
                resources:
                  limits:
                    # CHANGE: the resource that the device plugin advertises. It provides /dev/infiniband.
                    rdma/hca_shared_devices_a: 1
                # A pod cannot set its locked memory limit. IPC_LOCK lifts it, but is effective only for root; all
                # other capabilities stay dropped. Delete this block if the container runtime has LimitMEMLOCK=infinity.
                securityContext:
                  runAsUser: 0
                  runAsNonRoot: false
                  capabilities: {add: [IPC_LOCK]}
