apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  template:
    spec:
      containers:
        - name: web
          env:
            - name: TRIO_GOSSIP_QUORUM
              value: gossip-0.gossip gossip-1.gossip gossip-2.gossip
            - name: TRIO_GOSSIP_JOIN
              value: gossip-0.gossip gossip-1.gossip gossip-2.gossip web-members
