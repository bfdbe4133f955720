#!/usr/bin/env bash
# Runs the cloud of cloud.yaml in three containers.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=engine.sh
. docker/engine.sh

USAGE="usage: docker/cloud.sh up | down | destroy | run ARGUMENTS | compose ARGUMENTS

  up       starts the cloud, and waits until it is ready
  down     stops it; the data stays
  destroy  stops it, and deletes its volumes
  run      runs nodewright in the cloud's network, with the secrets in /secrets
  compose  passes the arguments to Compose, such as: logs n1

NODEWRIGHT_SECRETS names another folder than cloud-secrets, and COMPOSE_PROJECT_NAME another cloud."
case "${1:-}" in
    up | down | destroy | run | compose) ;;
    -h | --help) echo "$USAGE"; exit 0 ;;
    *) die "$USAGE" 2 ;;
esac
find_engine || die "cannot run a cloud in containers: $ENGINE_WHY" 2
NODEWRIGHT_USER=$(container_user)
NODEWRIGHT_SECRETS=$(realpath "${NODEWRIGHT_SECRETS:-cloud-secrets}")
export NODEWRIGHT_USER NODEWRIGHT_SECRETS
cloud() { "${COMPOSE[@]}" --project-name "${COMPOSE_PROJECT_NAME:-nodewright-cloud}" --file docker/cloud.yaml "$@"; }

up() {
    need_image
    local secret=$NODEWRIGHT_SECRETS/cluster.secret token=$NODEWRIGHT_SECRETS/client.token port
    umask 077
    mkdir -p "$NODEWRIGHT_SECRETS"
    [ -e "$secret" ] || "$BINARY" keygen --secret "$secret" >&2
    [ -e "$token" ] || "$BINARY" keygen --token "$token" >&2
    cloud up --detach --no-build >&2
    local deadline=$((SECONDS + 120))
    for port in 7401 7402 7403; do
        until "$BINARY" health --addr "127.0.0.1:$port" --secret-file "$secret" >/dev/null 2>&1; do
            [ "$SECONDS" -lt "$deadline" ] || die "the cloud is not ready; see docker/cloud.sh compose logs" 1
            sleep 0.5
        done
    done
    say "The cloud is ready. Try:
  $BINARY status --at 127.0.0.1:7401 --secret-file $secret
  $BINARY docs list --at 127.0.0.1:8081 --token-file $token
  $BINARY login 127.0.0.1:8081 --token-file $token"
}

case "$1" in
    up) up ;;
    down) cloud down ;;
    destroy) cloud down --volumes ;;
    run) cloud run --rm -T command "${@:2}" ;;
    compose) cloud "${@:2}" ;;
esac
