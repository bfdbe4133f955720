#!/usr/bin/env bash
# Shows a mesh of four nodes: in containers if they can start, otherwise as
# processes of this machine. Builds the command first if it is missing or
# outdated. Ends with a verdict that is computed from the nodes' own records.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=docker/engine.sh
. docker/engine.sh

usage() {
    cat <<'TEXT'
usage: ./Run.sh [--for TIME] [--json] [--local [ARGUMENTS...]]

Starts four nodes that send messages to each other, and prints each message that arrives. Ctrl-C stops them.
Also prints the address of a web page that shows the cluster.

  --for TIME   stop after this time (20s, 5m)
  --json       print one JSON object a line, the verdict last
  --local      start processes on this machine, not containers; further arguments go to `nodewright mesh`

Exit status: 0 verdict ok, 1 verdict failed, 2 wrong usage
TEXT
}

run_for="" json=() local_only="" more=()
while [ $# -gt 0 ]; do
    case "$1" in
        --for) [ $# -ge 2 ] || die "--for needs a time, as in --for 20s" 2; run_for=$2; shift 2 ;;
        --for=*) run_for=${1#--for=}; shift ;;
        --json) json=(--json); shift ;;
        --local) local_only=1; shift; more=("$@"); break ;;
        -h | --help) usage; exit 0 ;;
        *) die "unknown argument '$1' (see ./Run.sh --help)" 2 ;;
    esac
done
[[ "$run_for" =~ ^([0-9]+(\.[0-9]+)?(s|m|h))?$ ]] || die "--for $run_for: write 20s, 5m or 1h" 2

# Replaces this script by a mesh of processes. $1 is the reason, unless the user has asked for processes.
run_processes() {
    [ -z "$1" ] || say "$1: the four nodes run as processes of this machine, not in containers"
    need_binary
    unset "${COMPOSE_VARIABLES[@]}" # a node refuses variables that it does not know
    [[ " ${more[*]}" == *" --http"* ]] || more+=(--http 127.0.0.1:0)
    exec "$BINARY" mesh --for "${run_for:-8760h}" "${json[@]}" "${more[@]}"
}

use_small_if_quicker
[ -z "$local_only" ] || run_processes ""
find_engine || run_processes "$ENGINE_WHY"
if ! need_image; then
    ! stale "$BINARY" || exit 1 # the compiler has said why
    run_processes "the image cannot be built (see above)"
fi
prepare

# Prints the log lines of a container, also after the container was started again.
follow() {
    local since=0
    while :; do
        docker logs --follow --since "$since" "$1" 2>&1
        since=$(date +%s)
        until [ "$(docker inspect --format '{{.State.Running}}' "$1" 2>/dev/null)" = true ]; do sleep 1; done
    done
}

# Prints a login address of the page that alpha serves. The node may need a moment to start.
show_page() {
    local address login url
    address=$(docker port nodewright-alpha 8080/tcp) || return 1
    login=("$BINARY" login "$address" --token-file "$RECORDS/pages.token")
    for _ in {1..50}; do
        if url=$("${login[@]}" 2>/dev/null); then
            say "The page of the cluster: $url"
            # The engine chooses another port when the container starts again.
            say "The address works once. For a new one: $BINARY login \"\$(docker port nodewright-alpha 8080/tcp)\" ${login[*]:3}"
            say ""
            return
        fi
        sleep 0.2
    done
    return 1
}

# Whether all nodes answer in their containers. Shows the log of a node that does not.
nodes_answer() {
    local name
    for name in nodewright-{alpha,beta,gamma,delta}; do
        for _ in {1..50}; do
            ! docker exec "$name" /nodewright health --alive >/dev/null 2>&1 || continue 2
            [ "$(docker inspect --format '{{.State.Running}}' "$name" 2>/dev/null)" = true ] || break
            sleep 0.2
        done
        docker logs --tail 10 "$name" >&2 || true
        return 1
    done
}

followers=()
down() {
    trap - EXIT
    trap '' INT TERM
    for follower in "${followers[@]}"; do kill -- "-$follower" 2>/dev/null || true; done
    compose down --timeout 5 >/dev/null 2>&1 || true
}
trap down EXIT
# Containers of a run that was killed would still have the names.
if docker network inspect nodewright-mesh >/dev/null 2>&1 || [ -n "$(docker ps --all --quiet --filter name=nodewright-)" ]; then
    compose down --timeout 1 >/dev/null 2>&1 || true
fi
if ! compose up --detach --no-build >&2 || ! nodes_answer; then
    down
    trap - INT TERM
    run_processes "the containers cannot start (see above)"
fi
if [ ${#json[@]} -eq 0 ]; then
    set -m # a process group for each follower: Ctrl-C must not reach them
    for name in alpha beta gamma delta; do
        # The login address that a node prints is valid inside its container only.
        { follow "nodewright-$name" | grep --line-buffered -v '/login?code='; } &
        followers+=($!)
    done
    set +m
    say ""
    say "Four nodes run in the containers nodewright-alpha, -beta, -gamma and -delta."
    say "Try 'docker kill nodewright-beta' in another terminal. Ctrl-C stops all nodes."
    say ""
fi
show_page || say "The page of the cluster does not answer. See 'docker logs nodewright-alpha'."

# Ctrl-C ends the waiting. Then the nodes are stopped in order, and judged.
trap 'kill "${wait:-}" 2>/dev/null || true' INT TERM
sleep "${run_for:-infinity}" &
wait=$!
wait "$wait" || true
trap '' INT TERM

# A container that the user paused cannot be asked to stop.
for name in alpha beta gamma delta; do
    docker unpause "nodewright-$name" >/dev/null 2>&1 || true
done
compose stop --timeout 60 >&2
status=0
"$BINARY" verdict "$RECORDS" --nodes 4 "${json[@]}" || status=$?
down
exit "$status"
