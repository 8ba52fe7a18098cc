# Three nodes on one machine: docker compose -f packaging/container/compose.yaml up
# Clients on this machine reach them at 127.0.0.1:2379, :22379 and :32379, without TLS.
name: quorate

x-node: &node
  image: quorate
  build: { context: ../.., dockerfile: packaging/container/Containerfile }
  command: [etcd]
  restart: unless-stopped
  healthcheck:
    test: [CMD, quorate, get, health]
    interval: 5s

x-cluster: &cluster
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380

services:
  node1:
    <<: *node
    environment: { <<: *cluster, ETCD_NAME: node1, ETCD_ADVERTISE_CLIENT_URLS: "http://node1:2379" }
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["node1:/var/lib/quorate"]
  node2:
    <<: *node
    environment: { <<: *cluster, ETCD_NAME: node2, ETCD_ADVERTISE_CLIENT_URLS: "http://node2:2379" }
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["node2:/var/lib/quorate"]
  node3:
    <<: *node
    environment: { <<: *cluster, ETCD_NAME: node3, ETCD_ADVERTISE_CLIENT_URLS: "http://node3:2379" }
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["node3:/var/lib/quorate"]

volumes:
  node1:
  node2:
  node3:
