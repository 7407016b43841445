# The web application, with three agents as its quorum: kubectl apply -k docs/deploy
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - kubernetes.yaml
  - web/kubernetes.yaml
patches:
  - path: quorum/agents.yaml
  - path: quorum/web.yaml
  - path: quorum/policy.yaml
    target: {kind: NetworkPolicy, name: web}
