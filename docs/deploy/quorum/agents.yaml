# A patch for the StatefulSet of ../kubernetes.yaml: the agents as the application's quorum.
#
# Keep that file's podManagementPolicy and publishNotReadyAddresses, because no agent becomes ready
# until it has found another. If the agents get a NetworkPolicy, admit all members, for both UDP and
# TCP. To scrape them, add gossip.default.svc.cluster.local to the names in ../web/prometheus.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gossip
spec:
  template:
    metadata:
      annotations:  # the agents also connect to the workers' ports
        traffic.sidecar.istio.io/excludeOutboundPorts: "7946,17946"
        config.linkerd.io/skip-outbound-ports: "7946,17946-18457"
    spec:
      containers:
        - name: agent
          env:
            - name: TRIO_GOSSIP_QUORUM  # each agent's own name, and not that of the Service
              value: gossip-0.gossip gossip-1.gossip gossip-2.gossip
            - name: TRIO_GOSSIP_JOIN
              value: gossip-0.gossip gossip-1.gossip gossip-2.gossip web-members
            - name: TRIO_GOSSIP_CLUSTER
              value: shop
            - name: TRIO_GOSSIP_STORE  # a confirmed write is on the disks of most agents
              value: /var/lib/trio-gossip/gossip.db
            - name: TRIO_GOSSIP_HTTP_TOKEN
              valueFrom:
                secretKeyRef: {name: web, key: http-token}
          readinessProbe:
            # Longer than the TTL of DNS, so that a new agent has its vote before the next one stops.
            # minReadySeconds is no substitute: evictions ignore it, as does this rollout on 1.33.
            initialDelaySeconds: 40
          volumeMounts:
            - {name: store, mountPath: /var/lib/trio-gossip}
      volumes:
        - name: keys
          secret:
            secretName: web
  volumeClaimTemplates:  # of the default storage class
    - metadata:
        name: store
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
