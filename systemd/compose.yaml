# Three nodes without security, for development. It needs Compose 2.23.1 or later.
#   head -c 32 /dev/urandom | base64 > systemd/peer-secret
#   docker compose -f systemd/compose.yaml up --build
# Kafka clients use 127.0.0.1:9092 on the host, and node1:19092 in another container.
name: flumen

x-node: &node
  image: flumen
  # node1 builds it.
  pull_policy: never
  # Docker's default profile blocks io_uring. Without this option, the nodes use a slower I/O backend.
  security_opt: ["seccomp=unconfined"]
  configs: [{source: settings, target: /etc/flumen/flumen.toml}]
  secrets: [peer-secret]

services:
  node1:
    <<: *node
    build: {context: .., dockerfile: systemd/Dockerfile}
    command: >-
      start --config /etc/flumen/flumen.toml --node 1
      --set native_advertised=node1 --set kafka_advertised=127.0.0.1:9092,node1:19092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9645:9645"]
    volumes: ["node1:/var/lib/flumen"]
  node2:
    <<: *node
    command: >-
      start --config /etc/flumen/flumen.toml --node 2
      --set native_advertised=node2 --set kafka_advertised=127.0.0.1:9093,node2:19092
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["node2:/var/lib/flumen"]
  node3:
    <<: *node
    command: >-
      start --config /etc/flumen/flumen.toml --node 3
      --set native_advertised=node3 --set kafka_advertised=127.0.0.1:9094,node3:19092
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["node3:/var/lib/flumen"]

configs:
  settings:
    content: |
      initial_cluster = "1=node1:9300,2=node2:9300,3=node3:9300"
      peer = "0.0.0.0:9300"
      peer_secret_file = "/run/secrets/peer-secret"
      native = "0.0.0.0:9644"
      kafka = ["0.0.0.0:9092", "0.0.0.0:19092"]
      http = "0.0.0.0:9645"
      console = "on"
      insecure = true
      # The nodes share one machine.
      shards = 1
      spin_us = 0
      journal_bytes = "256MiB"
      cache_bytes = "256MiB"
      limits.disk_reserve_bytes = "64MiB"

secrets:
  peer-secret: {file: peer-secret}

volumes:
  node1:
  node2:
  node3:
