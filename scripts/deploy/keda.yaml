# kubectl exec apus-0 -- sh -c 'APUS_CLUSTER_KEY=$(cat /etc/apus/secret/cluster-key) apus tokens create watcher --scopes watch --node 127.0.0.1:8000' > watch.token
# kubectl create secret generic apus-watch --from-literal token="$(cat watch.token)"
# kubectl apply --filename scripts/deploy/keda.yaml
# KEDA scales the StatefulSet in kubernetes.yaml up while built-in tasks need more slots than the nodes have, and scales it down slowly.
# That cluster has a key, so it requires API tokens. The first two commands create a token with the `watch` scope.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: apus-watch
spec:
  secretTargetRef:
    - {parameter: token, name: apus-watch, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: apus
spec:
  scaleTargetRef:
    kind: StatefulSet
    name: apus
  pollingInterval: 30
  # Nodes also store tasks. Three is the smallest cluster that keeps its quorum when one node fails.
  minReplicaCount: 3
  maxReplicaCount: 12
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          # Remove one node at a time, so that each can hand over its tasks before the next one stops.
          stabilizationWindowSeconds: 600
          policies:
            - {type: Pods, value: 1, periodSeconds: 600}
  triggers:
    - type: metrics-api
      authenticationRef: {name: apus-watch}
      metadata:
        authMode: bearer
        url: http://apus.default.svc:8000/api/scaling
        valueLocation: slots_wanted
        # The number of slots per node. Set APUS_SLOTS in the StatefulSet to the same value.
        targetValue: "4"
---
# Scales your own workers by the demand of one queue. Workers are stateless, so they can scale to zero.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: thumbnails
spec:
  scaleTargetRef:
    kind: Deployment
    name: thumbnails
  minReplicaCount: 0
  maxReplicaCount: 20
  triggers:
    - type: metrics-api
      authenticationRef: {name: apus-watch}
      metadata:
        authMode: bearer
        # With `queue`, the response lists the queue even before its first task. KEDA treats a missing value as an error.
        url: http://apus.default.svc:8000/api/scaling?queue=thumbnails
        valueLocation: 'queues.#(name=="thumbnails").slots_wanted'
        # The number of tasks that one worker runs concurrently.
        targetValue: "2"
