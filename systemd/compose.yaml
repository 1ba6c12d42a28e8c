# Three nodes without security, for development.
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
  # Compose fails to copy an inline config into a container whose user has a name.
  settings: {file: compose.toml}

secrets:
  peer-secret: {file: peer-secret}

volumes:
  node1:
  node2:
  node3:
