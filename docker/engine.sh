# shellcheck shell=bash
# Functions that Build.sh, Run.sh and the scripts in docker/ share: paths, checks
# for outdated files, calls of the container engine. Source this file, do not run
# it. The sourcing script has changed into the project's directory.

# The static command (the same file is in the image), the image, and a file as old as the image.
BINARY=target/image/nodewright
IMAGE=nodewright
STAMP=target/image/built
BUILD=(./Build.sh)
SECRET=cluster.secret
RECORDS=target/records
# The variables that `prepare` sets for the compose files.
COMPOSE_VARIABLES=(NODEWRIGHT_USER NODEWRIGHT_NET NODEWRIGHT_SECRET NODEWRIGHT_RECORDS NODEWRIGHT_IMAGE)

say() { printf '%s\n' "$*" >&2; }
die() { say "$1"; exit "${2:-2}"; }

# The tool chain's own name of this machine: a build for it by name keeps
# flags for the binary away from build scripts and macros.
host() { rustc -vV | sed -n 's/^host: //p'; }

# Uses the small command: it has `mesh`, `node`, `login` and `verdict`, but no documents, ring or pictures.
use_small() {
    BINARY=target/image/small/nodewright
    IMAGE=nodewright-small
    STAMP=target/image/small/built
    BUILD=(./Build.sh --small)
}

# Uses the small command if the full one is missing or outdated: the first mesh then starts much sooner.
use_small_if_quicker() { if stale "$BINARY"; then use_small; fi; }

# Whether $1 is missing or older than its sources.
stale() {
    [ -e "$1" ] || return 0
    [ -n "$(find src Build.sh Cargo.toml Cargo.lock -type f ! -name '*.md' -newer "$1" -print -quit)" ]
}

need_cargo() {
    command -v cargo >/dev/null 2>&1 ||
        die "cargo is missing: install Rust (https://rustup.rs), then run this again" 2
}

# Whether an engine answers and compose is there; sets COMPOSE.
find_engine() {
    command -v docker >/dev/null 2>&1 || { ENGINE_WHY="docker is not installed"; return 1; }
    timeout 20 docker info >/dev/null 2>&1 || { ENGINE_WHY="no docker engine answers"; return 1; }
    if docker compose version >/dev/null 2>&1; then
        COMPOSE=(docker compose)
    elif command -v docker-compose >/dev/null 2>&1; then
        COMPOSE=(docker-compose)
    else
        ENGINE_WHY="neither 'docker compose' nor 'docker-compose' is installed"
        return 1
    fi
}

compose() { "${COMPOSE[@]}" --project-name nodewright --file docker/compose.yaml "$@"; }

build() {
    need_cargo
    say "building the command; the first time, this takes some minutes"
    "${BUILD[@]}"
}

# Builds the command, if it is missing or older than the sources.
need_binary() { if stale "$BINARY"; then build; fi; }

# Builds the image, if it is missing or older than the sources.
need_image() { if stale "$STAMP" || ! docker image inspect "$IMAGE" >/dev/null 2>&1; then build; fi; }

# Prints the user as whom a container can read this user's files. A rootless engine maps this user to root, and all
# other ids to strangers.
container_user() {
    if grep -Eq '^ *rootless(: true)?$' <<<"$(docker info 2>/dev/null)"; then echo 0:0; else echo "$(id -u):$(id -g)"; fi
}

# Prints the first three numbers of the mesh's addresses. Docker gives 172.28 to other networks, too.
mesh_net() {
    local network
    for network in $(docker network ls --format '{{.Name}}' 2>/dev/null); do
        if [ "$network" != nodewright-mesh ] && [[ "$(docker network inspect "$network" 2>/dev/null)" == *'"172.28.'* ]]; then
            echo 10.228.0
            return
        fi
    done
    echo 172.28.0
}

# The secret of this project folder, made once; new empty records.
prepare() {
    [ -e "$SECRET" ] || "$BINARY" keygen --secret "$SECRET" >&2
    rm -rf "$RECORDS"
    mkdir -p "$RECORDS"
    NODEWRIGHT_USER=$(container_user)
    NODEWRIGHT_NET=$(mesh_net)
    NODEWRIGHT_SECRET="$PWD/$SECRET"
    NODEWRIGHT_RECORDS="$PWD/$RECORDS"
    NODEWRIGHT_IMAGE=$IMAGE
    export "${COMPOSE_VARIABLES[@]}"
}
