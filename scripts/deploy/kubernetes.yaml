# apus key new > cluster-key && kubectl create secret generic apus --from-file cluster-key
# kubectl apply --filename scripts/deploy/kubernetes.yaml
# Runs three nodes that discover each other by pod name. Build the image from the Dockerfile in this directory.
apiVersion: v1
kind: Service
metadata:
  name: apus-peers
spec:
  clusterIP: None
  # Nodes must be able to discover each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: apus}
  ports:
    - {name: peer, port: 9000}
    - {name: gossip, port: 9000, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: apus
spec:
  selector: {app: apus}
  ports:
    - {name: http, port: 8000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: apus
spec:
  # Keeps a quorum of the nodes running.
  maxUnavailable: 1
  selector:
    matchLabels: {app: apus}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: apus
spec:
  serviceName: apus-peers
  replicas: 3
  # Bootstrapping the cluster needs a majority of the seed nodes to be running at the same time.
  podManagementPolicy: Parallel
  # A node that could not hand over its tasks needs its volume to start again.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels: {app: apus}
  template:
    metadata:
      labels: {app: apus}
    spec:
      # A node normally exits within 30 s, but one that holds the last replica of some tasks first copies them.
      terminationGracePeriodSeconds: 3600
      # On a cluster with several zones, use DoNotSchedule: a pod that starts in the wrong zone stays there with its volume.
      # That setting schedules no pod on machines without a zone label.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: apus}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: apus}
      containers:
        - name: node
          image: apus
          imagePullPolicy: IfNotPresent
          args:
            - --name=$(POD_NAME)
            - --seeds=apus-0.apus-peers:9000,apus-1.apus-peers:9000,apus-2.apus-peers:9000
            - --cluster-key=/etc/apus/secret/cluster-key
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: APUS_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Kubernetes 1.35 and later copy this label from the machine to the pod. Without it, the node has no zone.
            - name: APUS_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          ports:
            - {name: http, containerPort: 8000}
            - {name: peer, containerPort: 9000}
            - {name: gossip, containerPort: 9000, protocol: UDP}
          # A node replays its journal at startup, which can take minutes with a large backlog on a slow disk.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
          # A new pod is ready once all tasks are fully replicated again, so a rollout waits for that.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          lifecycle:
            preStop:
              # Keeps serving requests until Kubernetes has removed the pod from the Service's endpoints.
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # The node uses this limit as its --max-memory, and rejects submissions before it would exceed it.
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/apus}
            # Mount the whole directory, because a file mounted with subPath is not updated when the secret changes.
            - {name: key, mountPath: /etc/apus/secret, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: apus, defaultMode: 0440}
      securityContext:
        runAsNonRoot: true
        # Gives the container's `apus` user access to the volumes.
        fsGroup: 999
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
