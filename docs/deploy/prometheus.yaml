global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: gossip
    authorization:
      credentials_file: /etc/prometheus/gossip-token
    dns_sd_configs:
      - names: [_http._tcp.gossip.default.svc.cluster.local]
