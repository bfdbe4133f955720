# A ring of five nodes and a gateway on a private network; see ring.sh, which
# sets the variables. Read by `docker compose` and by `docker-compose` 1.29.

x-node: &node
  image: nodewright
  user: "${NODEWRIGHT_USER:?start this by docker/ring.sh}"
  read_only: true
  cap_drop: [ALL]
  restart: on-failure
  stop_grace_period: 30s
  environment:
    RUST_LOG: info
    # One arena, large buffers from the system: see src/guide/sizing.md.
    GLIBC_TUNABLES: glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=131072:glibc.malloc.trim_threshold=131072

services:
  n0:
    <<: *node
    container_name: nodewright-ring-0
    command: "ring serve --listen 172.29.0.2:7000 --peers 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --secret-file /cluster.secret --token-file /ring.token --dir /data"
    volumes: ["${NODEWRIGHT_SECRET:?}:/cluster.secret:ro,z", "${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z", "${NODEWRIGHT_DATA:?}/0:/data:z"]
    networks: { ring: { ipv4_address: 172.29.0.2 } }
  n1:
    <<: *node
    container_name: nodewright-ring-1
    command: "ring serve --listen 172.29.0.3:7001 --peers 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --secret-file /cluster.secret --token-file /ring.token --dir /data"
    volumes: ["${NODEWRIGHT_SECRET:?}:/cluster.secret:ro,z", "${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z", "${NODEWRIGHT_DATA:?}/1:/data:z"]
    networks: { ring: { ipv4_address: 172.29.0.3 } }
  n2:
    <<: *node
    container_name: nodewright-ring-2
    command: "ring serve --listen 172.29.0.4:7002 --peers 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --secret-file /cluster.secret --token-file /ring.token --dir /data"
    volumes: ["${NODEWRIGHT_SECRET:?}:/cluster.secret:ro,z", "${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z", "${NODEWRIGHT_DATA:?}/2:/data:z"]
    networks: { ring: { ipv4_address: 172.29.0.4 } }
  n3:
    <<: *node
    container_name: nodewright-ring-3
    command: "ring serve --listen 172.29.0.5:7003 --peers 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --secret-file /cluster.secret --token-file /ring.token --dir /data"
    volumes: ["${NODEWRIGHT_SECRET:?}:/cluster.secret:ro,z", "${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z", "${NODEWRIGHT_DATA:?}/3:/data:z"]
    networks: { ring: { ipv4_address: 172.29.0.5 } }
  n4:
    <<: *node
    container_name: nodewright-ring-4
    command: "ring serve --listen 172.29.0.6:7004 --peers 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --secret-file /cluster.secret --token-file /ring.token --dir /data"
    volumes: ["${NODEWRIGHT_SECRET:?}:/cluster.secret:ro,z", "${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z", "${NODEWRIGHT_DATA:?}/4:/data:z"]
    networks: { ring: { ipv4_address: 172.29.0.6 } }
  gateway:
    <<: *node
    container_name: nodewright-ring-gateway
    command: "ring gateway --listen 172.29.0.10:8000 --nodes 172.29.0.2:7000,172.29.0.3:7001,172.29.0.4:7002,172.29.0.5:7003,172.29.0.6:7004 --token-file /ring.token --poll 1s --plain-http"
    volumes: ["${NODEWRIGHT_TOKEN:?}:/ring.token:ro,z"]
    networks: { ring: { ipv4_address: 172.29.0.10 } }

networks:
  ring:
    name: nodewright-ring
    driver: bridge
    ipam:
      config:
        - subnet: 172.29.0.0/24
