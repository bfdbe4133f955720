# Four nodes on a private network with fixed addresses; see ../Run.sh, which
# sets the variables. Read by `docker compose` and by `docker-compose` 1.29.

x-environment: &environment
  NODEWRIGHT_HAS_PEERS: "alpha@${NODEWRIGHT_NET:?}.2:8888,beta@${NODEWRIGHT_NET:?}.3:8888,gamma@${NODEWRIGHT_NET:?}.4:8888,delta@${NODEWRIGHT_NET:?}.5:8888"
  NODEWRIGHT_SECRET_FILE: /cluster.secret
  NODEWRIGHT_RECORD: /records
  # Broadcasts a second and node. Each received message is printed up to 1.
  NODEWRIGHT_RATE: "${NODEWRIGHT_RATE:-0.25}"
  NODEWRIGHT_LINGER: 3s
  # One arena, large buffers from the system: see src/guide/sizing.md.
  GLIBC_TUNABLES: glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=131072:glibc.malloc.trim_threshold=131072

x-node: &node
  image: "${NODEWRIGHT_IMAGE:-nodewright}"
  command: [node]
  user: "${NODEWRIGHT_USER:?start this by Run.sh}"
  read_only: true
  cap_drop: [ALL]
  # A node that is asked to stop first waits for what is on its way.
  stop_grace_period: 60s
  # With `z`, SELinux lets the containers use the files.
  volumes:
    - "${NODEWRIGHT_SECRET:?start this by Run.sh}:/cluster.secret:ro,z"
    - "${NODEWRIGHT_RECORDS:?start this by Run.sh}:/records:z"
  healthcheck:
    test: [CMD, /nodewright, health]
    interval: 2s
    timeout: 4s
    retries: 2
    start_period: 10s

services:
  alpha:
    <<: *node
    container_name: nodewright-alpha
    # The page of the cluster. The engine chooses a free port, on the host's loopback address only.
    command: [node, --http, "0.0.0.0:8080", --plain-http, --http-token-file, /records/pages.token]
    ports: ["127.0.0.1::8080"]
    environment: { <<: *environment, NODEWRIGHT_NAME: alpha, NODEWRIGHT_LISTEN: "${NODEWRIGHT_NET:?}.2:8888" }
    networks: { mesh: { ipv4_address: "${NODEWRIGHT_NET:?}.2" } }
  beta:
    <<: *node
    container_name: nodewright-beta
    environment: { <<: *environment, NODEWRIGHT_NAME: beta, NODEWRIGHT_LISTEN: "${NODEWRIGHT_NET:?}.3:8888" }
    networks: { mesh: { ipv4_address: "${NODEWRIGHT_NET:?}.3" } }
  gamma:
    <<: *node
    container_name: nodewright-gamma
    environment: { <<: *environment, NODEWRIGHT_NAME: gamma, NODEWRIGHT_LISTEN: "${NODEWRIGHT_NET:?}.4:8888" }
    networks: { mesh: { ipv4_address: "${NODEWRIGHT_NET:?}.4" } }
  delta:
    <<: *node
    container_name: nodewright-delta
    environment: { <<: *environment, NODEWRIGHT_NAME: delta, NODEWRIGHT_LISTEN: "${NODEWRIGHT_NET:?}.5:8888" }
    networks: { mesh: { ipv4_address: "${NODEWRIGHT_NET:?}.5" } }

networks:
  mesh:
    name: nodewright-mesh
    driver: bridge
    ipam:
      config:
        - subnet: "${NODEWRIGHT_NET:?}.0/24"
