apiVersion: v1
kind: Service
metadata:
  name: gossip
spec:
  clusterIP: None  # headless: the name resolves to every pod
  publishNotReadyAddresses: true  # members find each other before they are ready
  selector:
    app: gossip
  ports:
    - {name: gossip, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: http, port: 7980, protocol: TCP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gossip
spec:
  serviceName: gossip
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: gossip
  template:
    metadata:
      labels:
        app: gossip
      annotations:  # exclude the cluster port from Istio and Linkerd
        traffic.sidecar.istio.io/excludeInboundPorts: "7946"
        traffic.sidecar.istio.io/excludeOutboundPorts: "7946"
        config.linkerd.io/skip-inbound-ports: "7946"
        config.linkerd.io/skip-outbound-ports: "7946"
    spec:
      terminationGracePeriodSeconds: 35  # time to drain and leave the cluster
      shareProcessNamespace: true  # as process 1, your own program would ignore SIGTERM while it starts
      enableServiceLinks: false  # their variables could be mistaken for agent options
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: gossip
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001  # lets the process read the key file
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: REGISTRY/trio-gossip
          args: [agent]
          env:
            - name: TRIO_GOSSIP_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: TRIO_GOSSIP_BIND  # the brackets are required for IPv6 and allowed for IPv4
              value: "[$(POD_IP)]:7946"
            - name: TRIO_GOSSIP_JOIN
              value: gossip:7946
            - name: TRIO_GOSSIP_KEYRING
              value: /etc/trio-gossip/cluster.keys
            - name: TRIO_GOSSIP_HTTP
              value: "[::]:7980"
            - name: TRIO_GOSSIP_HTTP_TOKEN
              valueFrom:
                secretKeyRef:
                  name: gossip
                  key: http-token
          ports:
            - {name: gossip, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: http, containerPort: 7980, protocol: TCP}
          startupProbe:  # on a busy node, the liveness probe would kill an agent that is starting
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            initialDelaySeconds: 20  # or an update replaces every address that DNS has cached for 30 s
            periodSeconds: 10
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 20
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 20m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: keys
              mountPath: /etc/trio-gossip
              readOnly: true
      volumes:
        - name: keys
          secret:
            secretName: gossip
            defaultMode: 0440
            items:
              - {key: cluster.keys, path: cluster.keys}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossip
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app: gossip
