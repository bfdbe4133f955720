#!/usr/bin/env bash
# The checks of `quick`, `run` and `long`. `checks.sh NAME` runs the function `check_NAME`.
#
# A command that fails makes its check fail, but the next commands still run. `|| exit 1` marks those that the rest needs.
set -Euo pipefail
failed=0
trap 'failed=1; echo "FAILED: line $LINENO of $0" >&2' ERR

# Crates that the library may stand on without default features.
DEPENDENCIES_MAX=76
GUARANTEES=(best-effort best-effort.fifo reliable reliable.fifo reliable.causal uniform uniform.fifo uniform.causal
    uniform.all-ack)
# Scenarios whose worlds take long.
SERVICES=(overview documents ring stego sharing bank locks actors slow)
HOST=$(rustc -vV | sed -n 's/^host: //p')
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
LAB=target/static/$HOST/worlds/examples/nodewright-lab
[ -z "${ONE_BUILD:-}" ] || LAB=$TARGET/debug/examples/nodewright-lab
PROMISES=tests/python/promises

# Ends a check that this machine cannot run, or not completely.
not_tested() {
    echo "NOT TESTED: $1" | tee -a "$SUMMARY"
    exit $((failed ? 1 : 77))
}

# has_tests COMMAND.. FILTER: whether the command would run a test. `--list` alone also names the ignored ones.
has_tests() {
    local all ignored=0
    all=$("$@" --list | grep -c ': test$' || true)
    [[ " $* " == *" --ignored "* ]] || ignored=$("$@" --list --ignored | grep -c ': test$' || true)
    [ "$all" -gt "$ignored" ]
}

# matching COMMAND.. -- ARGUMENT..: runs tests, and fails if a filter matches none. The test harness calls that a success.
matching() {
    local command=() filters=() filter status=0
    while [ "$1" != -- ]; do command+=("$1") && shift; done
    while [ $# -gt 0 ]; do
        case $1 in
            --skip) command+=("$1" "$2") && shift ;;
            -*) command+=("$1") ;;
            *) filters+=("$1") ;;
        esac
        shift
    done
    "${command[@]}" "${filters[@]}" || return
    for filter in "${filters[@]:-}"; do
        if ! has_tests "${command[@]}" "$filter"; then
            echo "no test matches '$filter', so it has checked nothing: correct the name in $0" >&2
            status=1
        fi
    done
    return "$status"
}

# --- sources ---

clippy() { cargo clippy --locked "$@" -- --deny warnings; }

# Cargo locks its target folder, so a check needs another one to run beside a build.
use_target_of_lints() {
    TARGET=$TARGET/lints
    export CARGO_TARGET_DIR=$TARGET
    unset CARGO_PROFILE_DEV_OPT_LEVEL CARGO_PROFILE_DEV_CODEGEN_UNITS RUSTC_WORKSPACE_WRAPPER
}

PEERS=(--manifest-path tests/peers/Cargo.toml)

check_format() {
    cargo fmt --all --check
    cargo fmt --all "${PEERS[@]}" --check
}

check_lints() {
    use_target_of_lints
    clippy --workspace --all-targets
    clippy --workspace --test lab
    # Only a build without the laboratory shows the code that nobody else uses.
    clippy --package nodewright --package nodewright-outside --features nodewright-outside/alone
}

check_peers() {
    # Clippy links nothing, so this replaces the build script that compiles a large C library for hiqlite.
    local library=target.$HOST.aws_lc_0_48_0
    use_target_of_lints
    CARGO_TARGET_DIR=$TARGET/peers clippy --workspace "${PEERS[@]}" \
        --config "$library.rustc-cfg=['universal','aws_lc_has_native_private_seed']" --config "$library.include=''"
}

check_slim() {
    use_target_of_lints
    clippy --no-default-features
    clippy --no-default-features --features cli,pages # the small command of ./Run.sh
    local count
    count=$(cargo tree --no-default-features --edges normal --prefix none --locked | sed 's/ (\*)$//' | sort -u | wc -l)
    echo "dependency tree without default features: $count crates (at most $DEPENDENCIES_MAX)"
    [ "$count" -le "$DEPENDENCIES_MAX" ]
}

# Some code behind `cfg(not(feature = ..))` is compiled only here.
check_without_http() { clippy --no-default-features --features cli,documents,ring; }

# Each service builds with only its own feature, so it uses no other service but those that it is built on.
check_features() {
    use_target_of_lints
    local features
    for features in "" cli,pages documents http ring s3 stego stego_service sharing cloud actors; do
        echo "--- features: ${features:-none}"
        clippy --lib --no-default-features --features "$features"
    done
}

check_manual() { RUSTDOCFLAGS="--deny warnings" cargo doc --no-deps --locked; }

check_quick_lints() {
    use_target_of_lints
    clippy --lib --test it --test lab
}

check_quick_tests() {
    local always=(layers:: pinned released) name
    cargo test --locked --no-fail-fast --lib --test it -- "${always[@]}" ${FILTER:+"$FILTER"} || exit 1
    for name in "${always[@]}"; do
        has_tests cargo test --locked --lib --test it -- "$name" || { echo "no test matches '$name': correct the name in $0" && failed=1; }
    done
    local slow=
    [ -z "$FILTER" ] || slow=$(slow_tests "$FILTER") || exit 1
    run_ignored "$slow"
    if [ -z "$slow" ] && ! has_tests cargo test --locked --lib --test it -- "$FILTER"; then
        echo "no test matches '$FILTER', or all that do are ignored. For the laboratory's tests: cargo test --profile worlds --test lab -- $FILTER"
        failed=1
    fi
}

# --- the build of `cargo test` ---

check_build() { cargo test --locked --no-run --lib --test it --test lab && cargo test --locked --no-run || exit 1; }

check_tests() {
    need_programs pngcheck pngcheck >/dev/null || true # its test says so in the summary if it is missing
    cargo test --no-fail-fast
    has_tests cargo test --test it -- || { echo "cargo test has run no integration test, so it proves nothing" && failed=1; }
}

# slow_tests [FILTER]: prints the integration tests that `cargo test` leaves out as slow.
slow_tests() {
    # The harness tells why a test is ignored only in a run.
    cargo test --locked --test it -- --list --ignored "$@" | sed -n 's/: test$//p' |
        xargs --no-run-if-empty cargo test --locked --test it -- --exact | sed -n 's/^test \(.*\) \.\.\. ignored, slow.*/\1/p'
}

run_ignored() { xargs --no-run-if-empty cargo test --locked --test it -- --ignored --exact <<<"$1"; }

check_slow_tests() {
    local names
    names=$(slow_tests) || exit 1
    [ -n "$names" ] || { echo "no slow test was found, so nothing was checked: correct \`slow_tests\` in $0" && exit 1; }
    if git grep --untracked --line-number 'ignore = "slow' -- '*.rs' ':!tests/it'; then
        echo "no step runs these tests: only tests/it may call a test slow"
        failed=1
    fi
    run_ignored "$names"
}

check_under_load() {
    cargo test --no-run || exit 1
    BUSY=()
    trap 'kill "${BUSY[@]}"' EXIT
    for _ in 1 2; do
        while :; do :; done &
        BUSY+=($!)
    done
    for _ in 1 2 3; do check_tests; done
    check_slow_tests
}

# need_programs PROGRAM PACKAGE..: installs Debian's packages, unless the machine has them.
need_programs() {
    # Steps run side by side, and apt waits for only one of its locks.
    local apt=(flock /var/lib/apt env DEBIAN_FRONTEND=noninteractive timeout --foreground 600 apt-get -qq -o DPkg::Lock::Timeout=120 --yes)
    [ "$(id -u)" = 0 ] || apt=(sudo --non-interactive "${apt[@]}")
    if ! dpkg --status "${@:2}" >/dev/null 2>&1; then
        # One unreachable package source fails the update, but the other sources may have the programs.
        "${apt[@]}" update || true
        "${apt[@]}" install --no-install-recommends "${@:2}" >/dev/null || true
    fi
    command -v "$1"
}

CHROMIUM=(chromium fonts-dejavu-core)
NGINX=(nginx curl openssl)
POSTGRES=(postgresql openssl procps)

# An installation writes much, so it should not run beside nodes. A step that lacks its program tries again, and reports that.
check_programs() {
    need_programs chromium "${CHROMIUM[@]}" "${NGINX[@]}" "${POSTGRES[@]}" rclone pngcheck ||
        not_tested "programs: some cannot be installed"
}

need_chromium() { need_programs chromium "${CHROMIUM[@]}" || not_tested "pages: Chromium cannot be installed"; }

check_pages() {
    need_chromium
    matching cargo test --test it -- --ignored browser
}

check_nginx() {
    need_programs nginx "${NGINX[@]}" || true
    matching cargo test --test it -- --ignored nginx_
}

need_postgres() { need_programs pgbench "${POSTGRES[@]}" || not_tested "actors on PostgreSQL: it cannot be installed"; }

check_postgres() {
    need_postgres
    need_debug_build
    python3 tests/python/actors/checks.py "$TARGET/debug"
    python3 tests/python/actors/stored_table.py "$TARGET/debug"
}

# s3_python PACKAGE..: installs these packages of requirements.txt, and sets S3_PYTHON.
s3_python() {
    python3 -c 'import venv, ensurepip' || not_tested "S3: its clients need python3 with venv"
    need_programs openssl openssl || exit 1
    python3 -m venv target/s3 && target/s3/bin/pip install --quiet --constraint tests/python/s3/requirements.txt "$@" || exit 1
    S3_PYTHON=$PWD/target/s3/bin/python
}

check_s3() {
    s3_python boto3
    need_debug_build
    "$S3_PYTHON" tests/python/s3/checks.py "$TARGET/debug/nodewright"
    need_programs rclone rclone || not_tested "rclone: it cannot be installed"
    "$S3_PYTHON" tests/python/s3/clients.py "$TARGET/debug/nodewright" rclone
}

check_s3_clients() {
    command -v micromamba || not_tested "S3 with restic and MinIO: they need micromamba"
    micromamba create --yes --quiet --prefix "$TARGET/s3-programs" --channel conda-forge rclone restic minio-server || exit 1
    PATH=$TARGET/s3-programs/bin:$PATH
    s3_python --requirement tests/python/s3/requirements.txt
    need_debug_build
    "$S3_PYTHON" tests/python/s3/clients.py "$TARGET/debug/nodewright"
    "$S3_PYTHON" tests/python/s3/compare.py "$TARGET/debug/nodewright" "$RANDOM" 10000
}

check_threads() { matching cargo test --test it -- --ignored a_refresh_that more_timers_than; }

# The tests install their packages into the target folder.
check_python() {
    python3 -c 'import venv, ensurepip' || not_tested "ruff, mongomock and the generated client: they need python3 with venv"
    need_programs curl curl
    local folder ruff=$PWD/target/ruff/bin/ruff
    python3 -m venv target/ruff && target/ruff/bin/pip install --quiet ruff==0.17.8 || exit 1
    # Each folder is a program of its own, whose modules import each other.
    for folder in tests/python/*/; do
        env --chdir "$folder" "$ruff" check --no-cache
        env --chdir "$folder" "$ruff" format --no-cache --check --line-length 120
    done
    NODEWRIGHT_ROUNDS=40 matching cargo test --lib --test it -- --ignored --nocapture python_
}

check_queries() { matching cargo test --test it -- --ignored --nocapture python_mongodb; }

# The command with the features of the tests, so that the library is not compiled once more.
need_debug_build() { cargo build --locked --bins --examples || exit 1; }

check_examples() {
    need_debug_build
    local example
    for example in examples/*.rs; do
        example=$(basename "$example" .rs)
        if ! grep -qE "(check|run)\(\"$example\"" tests/it/examples.rs; then
            echo "--- $example"
            timeout --foreground 120 "$TARGET/debug/examples/$example"
        fi
    done
}

check_readme() {
    need_debug_build
    python3 tests/python/recipes/first_steps.py readme "$TARGET/debug"
}

check_tutorial() {
    need_programs curl curl
    python3 tests/python/recipes/first_steps.py tutorial
}

# --- the package and the promises ---

# Unpacks the package into the folder PACKAGE, outside of the workspace.
unpack() {
    cargo package --locked --allow-dirty --no-verify || exit 1
    PACKAGE=$(mktemp -d)
    trap 'rm -rf "$PACKAGE"' EXIT
    local version
    version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
    # The package's files have one old date, so cargo would take a changed one for built.
    tar -xmzf "$TARGET/package/nodewright-$version.crate" --strip-components=1 -C "$PACKAGE" || exit 1
}

need_python() { python3 -c 'import tomllib' || not_tested "the promises: they need Python 3.11"; }

need_release() { git cat-file -e "$1^{commit}" || not_tested "the upgrade: this clone lacks $1 (git fetch --unshallow)"; }

check_package() {
    use_target_of_lints
    unpack
    # The scripts among the examples need only a running ring.
    if env --chdir "$PACKAGE" find . -name '*.sh' ! -path './examples/*' -o -path ./README.md | grep .; then
        echo "these files need the checkout: add them to \`exclude\` in Cargo.toml"
        failed=1
    fi
    local example
    for example in $(sed -n 's/.*--example \([a-z_]*\).*/\1/p' src/package.md); do
        ls "$PACKAGE/examples/$example.rs"
    done
    need_python
    python3 "$PROMISES/public_api.py" --tree "$PACKAGE"
}

# install_and_try SOURCE..: installs the command outside the checkout, and runs the README's blocks with it.
install_and_try() {
    local root
    root=$(mktemp -d --tmpdir="$PACKAGE")
    env --chdir "$root" cargo install --locked --root . --target-dir "$TARGET/installs" "$@" || exit 1
    python3 tests/python/recipes/first_steps.py readme "$root/bin"
}

check_installs() {
    unpack
    install_and_try --path "$PACKAGE"
    install_and_try --git "file://$PWD" --rev "$(git rev-parse HEAD)" nodewright
}

# Any dependency of a user's program can switch these features of serde_json on. In the checkout, they would also
# compile the library a second time, and the laboratory.
check_package_tests() {
    unpack
    ln -s "$PWD/tests" "$PACKAGE/tests" # the stored data of the unit tests
    matching env --chdir "$PACKAGE" cargo test --locked --target-dir "$TARGET" --lib \
        --features lab,serde_json/raw_value,serde_json/preserve_order,serde_json/arbitrary_precision \
        -- service::documents web::
}

# `tests` opens the folders of all releases, and compares their bytes.
check_promises() {
    need_python
    need_debug_build
    python3 "$PROMISES/surface.py"
    need_release 44fe79b2
    python3 "$PROMISES/released_examples.py"
    python3 "$PROMISES/rolling_upgrade.py"
}

# --- optimised builds ---

# lab_cargo COMMAND PROFILE ARGUMENT..: takes the one build of `.ci/run`, or else the settings of ./Build.sh.
lab_cargo() {
    if [ -n "${ONE_BUILD:-}" ]; then
        EXAMPLES_ARE_BUILT=yes cargo "$1" --locked --test lab "${@:3}"
        return
    fi
    RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" CARGO_PROFILE_RELEASE_STRIP=symbols EXAMPLES_ARE_BUILT=yes \
        cargo "$1" --profile "$2" --locked --target "$HOST" --target-dir target/static --test lab "${@:3}"
}

build_lab() { lab_cargo build "$1" --example nodewright-lab || exit 1; }

lab_tests() {
    build_lab "$1"
    matching lab_cargo test "$1" -- "${@:2}"
}

check_lab() { lab_tests worlds --skip bench:: --skip soak:: --skip mutants::; }

check_mutants() { lab_tests worlds --nocapture mutants::; }

check_rare_mutants() {
    lab_tests worlds --ignored --nocapture mutants::
    matching cargo test --lib -- --ignored --nocapture planted_bugs_of_the_lists
}

check_models() { NODEWRIGHT_MODELS=full lab_tests worlds models::; }

check_processes() {
    lab_tests worlds bench:: soak::
    need_chromium
    lab_tests worlds --ignored browser --skip bench::
}

# worlds COUNT SCENARIO..: the seeds are the same in each run, so they guard against regressions only.
worlds() {
    local scenario
    for scenario in "${@:2}"; do "$LAB" sim --scenario "$scenario" --seeds "0..$1"; done
}

# Goals are judged from 200 worlds on. The step `lab` runs the first worlds of the other scenarios.
check_seeds() {
    build_lab worlds
    worlds 200 "${GUARANTEES[@]}" "${GUARANTEES[@]/#/core.}" detector link log voters election
    worlds 50 overview overview.services
    worlds 25 log.full log.rivals log.copies log.growth log.rollbacks
    "$LAB" sim --scenario actors.mail --nodes 3 --seeds 0..20
    "$LAB" sim --scenario actors.database --nodes 3 --seeds 0..20
}

check_more_seeds() {
    build_lab worlds
    worlds 500 "${GUARANTEES[@]}"
    worlds 3000 "${GUARANTEES[@]/#/core.}"
    worlds 1000 detector link log
    worlds 300 voters election
    worlds 200 "${SERVICES[@]}" actors.mail actors.database
    worlds 50 log.full log.rivals log.copies log.growth log.rollbacks
    worlds 700 thin
    "$LAB" sim --scenario voters --nodes 7 --seeds 0..200
}

check_traces() { NODEWRIGHT_WORLDS=all lab_tests worlds the_same_seeds_have worlds_that_are_right; }

check_hunt() {
    build_lab worlds
    "$LAB" sim --hunt --for 30m
    # Only long worlds reach the limits on restarts and origins.
    "$LAB" sim --hunt --for 5m --scenario 'core.*,reliable*,uniform*' --operations 300 --chaos 800
}

check_fuzz() { tests/lab/fuzz/run.sh; }

check_benchmarks() {
    # The manual builds this package alone, which gives its dependencies fewer features.
    clippy --package nodewright-lab
    lab_tests release bench::
    need_chromium
    lab_tests release --ignored bench::
}

check_orders() {
    need_postgres
    lab_cargo build worlds --example shop || exit 1
    python3 tests/python/actors/orders.py "${LAB%/examples/*}" log
    python3 tests/python/actors/orders.py "${LAB%/examples/*}" postgres
    build_lab worlds
    python3 tests/python/actors/released.py "${LAB%/examples/*}"
}

# The targets are for the program that users get, so this takes the release build.
check_load() {
    build_lab release
    local script lab=${LAB/worlds/release}
    for script in tests/python/load/*.py; do
        NW_BIN=${lab%/examples/*}/nodewright python3 "$script"
    done
}

check_soak() {
    build_lab release
    "${LAB/worlds/release}" soak mesh --for 48s --every 12s
}

# --- what users run ---

# Uses the command of the last ./Build.sh.
meshes() {
    ./Run.sh --for 20s
    if (. docker/engine.sh && find_engine); then
        docker/faults.sh
        docker/ring.sh
    else
        ./Run.sh --for 20s --local --kill 3@4s --restart 3@8s --pause 4@10s..14s
        not_tested "containers: no engine answers, so the mesh ran as processes"
    fi
}

check_mesh() {
    need_debug_build
    ./Build.sh --from "$TARGET/debug/nodewright" || exit 1
    meshes
}

check_full_build() {
    ./Build.sh || exit 1
    meshes
}

check_containers() {
    # Only newer distributions have a package without the server.
    need_programs promtool promtool || need_programs promtool prometheus || not_tested "the alert rules: promtool is missing"
    promtool check rules docker/alerts.yml
    promtool test rules tests/alerts.yml
    (. docker/engine.sh && find_engine) || not_tested "the cloud in containers: no engine answers"
    ./Build.sh || exit 1
    python3 tests/python/recipes/containers.py
}

check_recipes() {
    unshare --net --mount true || not_tested "the operator's recipes: network namespaces need root"
    need_programs ip iproute2 curl openssl
    ./Build.sh || exit 1
    python3 tests/python/recipes/follow.py target/image/nodewright
    python3 tests/python/recipes/failover.py target/image/nodewright
}

check_first_mesh() {
    CLONE=$(mktemp -d)
    trap 'rm -rf "$CLONE"' EXIT
    git clone --quiet . "$CLONE" && cargo fetch --locked || exit 1
    local began=$SECONDS line
    "$CLONE/Run.sh" --for 20s 2>&1 | while read -r line; do echo "$((SECONDS - began)) s  $line"; done | tee "$CLONE/log"
    grep --max-count 1 'received message' "$CLONE/log" | sed 's/^/first message after /' >>"$SUMMARY"
}

# After an error in an expansion, the shell drops the rest of the line, and does not run the trap.
"check_$1"; exit "$failed"
