# kubectl exec apus-0 -- sh -c 'APUS_CLUSTER_KEY=$(cat /etc/apus/secret/cluster-key) apus token add watcher --scopes watch --node 127.0.0.1:8000' > watch.token
# kubectl create secret generic apus-watch --from-literal token="$(cat watch.token)"
# kubectl apply --filename scripts/deploy/keda.yaml
# KEDA adds nodes to those of kubernetes.yaml while tasks want more slots than there are, and takes them away slowly.
# The cluster has a key, so it requires tokens. The first two commands create one with the scope `watch`.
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
  # Each node keeps tasks, too: never fewer than 3, which outlive the loss of one.
  minReplicaCount: 3
  maxReplicaCount: 12
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          # One at a time: it hands over what it has before the next one goes.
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
        # The slots of one node. Set them in the StatefulSet as well: the environment variable APUS_SLOTS, here "4".
        targetValue: "4"
---
# Workers of your own, for one queue: the same address tells what that wants. They keep nothing, so there may be none.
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
        # Tasks that one worker runs at a time.
        targetValue: "2"
