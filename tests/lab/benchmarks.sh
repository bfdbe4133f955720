#!/usr/bin/env bash
# usage: tests/lab/benchmarks.sh > figures.txt
#
# Measures all figures of src/guide/benchmarks.md in one run. That page names the programs of the peers.
# Each benchmark prints its arguments after `#`, and then its figures. Exit status: 1 if one has failed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# A benchmark would leave out the figures of a missing peer.
for program in etcd mongod weed garage wrk pgbench {hiqlite,ractor,dbos}-peer; do
    command -v "$program" >/dev/null || { echo "$program is not in PATH, so nothing was measured: install it" >&2 && exit 2; }
done
: "${DATABASE_URL:?must name an empty PostgreSQL database}"
python3 -c 'import boto3'
cargo build --release --locked --package nodewright-lab

failed=0
measure() {
    echo "# $* (commit $(git rev-parse --short HEAD), after $SECONDS s)"
    "$@" || failed=1
}
bench() { measure target/release/nodewright-lab bench "$@" --json; }

bench uniform
bench request
bench log
bench machine
bench failover
bench docs-peers --for 3500ms
bench actors --for 3500ms
bench actors-postgres --actors 100000 --rounds 3 --for 9s
bench ring --rounds 5 --kills 5
bench ring-peers --rounds 5 --for 15s
measure python3 tests/python/s3/peers.py target/release/nodewright-lab 5 3 # it has all commands of `nodewright`
bench growth --rounds 3
bench stego
bench failover-stego --kills 10
bench sharing
bench snapshot --rounds 3
bench growth-writes --rounds 3
bench actors-growth --rounds 3
bench ring-growth --files 200000 --rounds 5 --for 10s
exit "$failed"
