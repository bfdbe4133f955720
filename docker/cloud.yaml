# A cloud of three containers, which know each other only by name; cloud.sh sets the variables.
# Read by `docker compose` and by `docker-compose` 1.29.

x-container: &container
  image: nodewright
  user: "${NODEWRIGHT_USER:?start this by docker/cloud.sh}"
  read_only: true
  cap_drop: [ALL]
  # The name of a stopped container must fail at once, and must not be looked up outside.
  dns: 127.0.0.1

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    NODEWRIGHT_DIR: /data/node
    NODEWRIGHT_LISTEN: 0.0.0.0:7400
    NODEWRIGHT_HAS_PEERS: n1:7400,n2:7400,n3:7400
    NODEWRIGHT_SECRET_FILE: /secrets/cluster.secret
    NODEWRIGHT_TOKEN_FILE: /secrets/client.token
    # Containers on one machine fail together.
    NODEWRIGHT_ZONE: host
    GLIBC_TUNABLES: glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=131072:glibc.malloc.trim_threshold=131072
  healthcheck:
    test: [CMD, /nodewright, health, --addr, "127.0.0.1:7400"]
    interval: 5s

# The pages have no TLS, because their ports are published on this machine's loopback address only.
# The folder of the secrets is mounted, not its files, so that the nodes see a file that is replaced.
services:
  n1:
    <<: *node
    command: cloud serve --name n1 --advertise n1:7400 --http 0.0.0.0:8080 --plain-http
    volumes: ["${NODEWRIGHT_SECRETS:?}:/secrets:ro,z", "n1:/data"]
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:8081:8080"]
  n2:
    <<: *node
    command: cloud serve --name n2 --advertise n2:7400 --http 0.0.0.0:8080 --plain-http
    volumes: ["${NODEWRIGHT_SECRETS:?}:/secrets:ro,z", "n2:/data"]
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:8082:8080"]
  n3:
    <<: *node
    command: cloud serve --name n3 --advertise n3:7400 --http 0.0.0.0:8080 --plain-http
    volumes: ["${NODEWRIGHT_SECRETS:?}:/secrets:ro,z", "n3:/data"]
    ports: ["127.0.0.1:7403:7400", "127.0.0.1:8083:8080"]
  # For `cloud.sh run`: a command inside the network, where the names resolve.
  command:
    <<: *container
    profiles: [command]
    volumes: ["${NODEWRIGHT_SECRETS:?}:/secrets:ro,z"]

volumes:
  n1:
  n2:
  n3:
