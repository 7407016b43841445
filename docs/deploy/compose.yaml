# Three members on one host.
name: gossip

x-member: &member
  image: trio-gossip
  pull_policy: never  # the image is built locally
  restart: unless-stopped
  init: true  # as process 1, your own program would ignore SIGTERM while it starts
  stop_grace_period: 35s  # time to drain and leave the cluster
  environment:
    TRIO_GOSSIP_BIND: 0.0.0.0:7946
    TRIO_GOSSIP_JOIN: a:7946 b:7946 c:7946
    TRIO_GOSSIP_KEY: ${TRIO_GOSSIP_KEY:?a key from trio-gossip keygen}
    TRIO_GOSSIP_HTTP: 0.0.0.0:7980
    TRIO_GOSSIP_HTTP_TOKEN: ${TRIO_GOSSIP_HTTP_TOKEN:?a secret of 16 characters or more}
  healthcheck:
    test:  # importing urllib would take eight times the CPU of this whole check
      - CMD
      - python
      - -ISc
      - |
        import _socket
        server = _socket.socket()
        server.settimeout(4)
        server.connect(('127.0.0.1', 7980))
        server.sendall(b'GET /readyz HTTP/1.0\r\n\r\n')
        raise SystemExit(server.recv(4096)[9:12] != b'200')
    interval: 30s
    timeout: 5s

services:
  a:
    <<: *member
    hostname: a  # also the member name
    ports: ["127.0.0.1:7980:7980"]
  b:
    <<: *member
    hostname: b
  c:  # named after its container's id, so that --scale c=3 works
    <<: *member
