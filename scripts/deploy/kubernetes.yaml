# apus key new > cluster-key && kubectl create secret generic apus --from-file cluster-key
# kubectl apply --filename scripts/deploy/kubernetes.yaml
# Three nodes that find each other by the names of their pods; the image is the one of the Dockerfile beside this file.
apiVersion: v1
kind: Service
metadata:
  name: apus-peers
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready.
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
  # A majority has to stay.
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
  # The first start needs most of the seeds at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: apus}
  template:
    metadata:
      labels: {app: apus}
    spec:
      # A node hands over what it has when it is stopped.
      terminationGracePeriodSeconds: 60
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
          ports:
            - {name: http, containerPort: 8000}
            - {name: peer, containerPort: 9000}
            - {name: gossip, containerPort: 9000, protocol: UDP}
          # It reads what it holds first: a million waiting tasks of 1 kB take 9 s from a fast disk, and minutes from a slow one.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          lifecycle:
            preStop:
              # Clients still come for as long as it takes to tell all that this pod goes.
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/apus}
            # As a folder: a file that is mounted alone does not change when the secret does.
            - {name: key, mountPath: /etc/apus/secret, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: apus, defaultMode: 0440}
      securityContext:
        # What the container's user apus may write.
        fsGroup: 999
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
