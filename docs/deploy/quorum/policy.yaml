# Admit the agents in the first rule, which opens the cluster's ports.
- op: add
  path: /spec/ingress/0/from/-
  value:
    podSelector:
      matchLabels: {app: gossip}
