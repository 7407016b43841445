# A certificate for the agents of ../kubernetes.yaml, which cert-manager issues and renews.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: gossip
spec:
  ca:
    secretName: gossip-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: gossip
spec:
  secretName: gossip-tls
  issuerRef:
    name: gossip
  dnsNames: [gossip-0, gossip-1, gossip-2]  # the members' names; add more before you scale up
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
