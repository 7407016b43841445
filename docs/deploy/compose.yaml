# Three members on one host. Traffic is unencrypted, since only these containers share the network.
name: gossip

x-member: &member
  image: trio-gossip
  pull_policy: never  # the image is built locally
  restart: unless-stopped
  stop_grace_period: 30s  # time to drain and leave the cluster
  environment:
    TRIO_GOSSIP_BIND: 0.0.0.0:7946
    TRIO_GOSSIP_JOIN: a:7946 b:7946 c:7946
    TRIO_GOSSIP_HTTP: 0.0.0.0:7980
    TRIO_GOSSIP_HTTP_TOKEN: ${TRIO_GOSSIP_HTTP_TOKEN:?a secret of 16 characters or more}
  healthcheck:
    test:  # bypass any HTTP proxy from Docker's configuration
      - CMD
      - python
      - -c
      - |
        from urllib.request import ProxyHandler, build_opener
        build_opener(ProxyHandler({})).open('http://127.0.0.1:7980/readyz')
    interval: 10s
    timeout: 5s

services:
  a:
    <<: *member
    hostname: a  # also the member name
    ports: ["127.0.0.1:7980:7980"]
  b:
    <<: *member
    hostname: b
  c:
    <<: *member
    hostname: c
