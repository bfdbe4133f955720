# shellcheck shell=bash
# Runs the checks of `checks.sh` as steps: each with a time limit, each once, and also after another has failed.
# Source this file, and then call `select_steps`, `step` for each check, and `finish`.
set -euo pipefail
SCRIPT=$(realpath "$0")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec </dev/null
export CARGO_TERM_COLOR=never PYTHONDONTWRITEBYTECODE=1

if [[ "${1:-}" =~ ^(-h|--help)$ ]]; then
    sed -n '2,/^[^#]/s/^# \?//p' "$SCRIPT"
    sed -n 's/^ *step \([a-z0-9_]*\) [0-9]* *# \(.*\)/  \1\t\2/p' "$SCRIPT" | expand -t 16
    exit
fi

SCRATCH=$(mktemp -d)
export SUMMARY=$SCRATCH/summary
: >"$SUMMARY"
selected=() background=""
# shellcheck disable=SC2046
stop_jobs() { kill $(jobs -p) 2>/dev/null || true; }
trap 'stop_jobs; report || true; rm -rf "$SCRATCH"' EXIT

# summary_line NAME BEGAN RESULT
summary_line() { printf '%-14s %5d s  %s\n' "$1" $((SECONDS - $2)) "$3"; }

# Prints the output of the steps in the background, and the summary; also if the run is interrupted.
report() {
    [ ! -e "$SCRATCH/beside" ] || cat "$SCRATCH/beside"
    printf '\n=== steps after %d s ===\n' "$SECONDS"
    cat "$SUMMARY"
    local file
    for file in "$SCRATCH"/running.*; do
        [ ! -e "$file" ] || summary_line "${file##*.}" "$(<"$file")" INTERRUPTED
    done
}

# Runs only these steps. Without names, all steps run.
select_steps() {
    local name
    for name in "$@"; do
        [[ "$name" =~ ^[a-z0-9_]+$ ]] && grep -q "^ *step $name " "$SCRIPT" ||
            { echo "no step '$name'; nothing was run: see $0 --help" >&2 && exit 2; }
    done
    selected=("$@")
}

# step NAME MINUTES: runs the function `check_NAME`.
step() {
    local name=$1 minutes=$2 began=$SECONDS status=0 result user system TIMEFORMAT='%0U %0S'
    [[ ${#selected[@]} -eq 0 || " ${selected[*]} " == *" $name "* ]] || return 0
    printf '\n=== %s ===\n' "$name"
    echo "$began" >"$SCRATCH/running.$name"
    # Without job control, a background job would ignore SIGINT, which tests send to their nodes.
    set -m
    timeout --kill-after 30 "${minutes}m" bash .ci/checks.sh "$name" &
    set +m
    { time wait $! || status=$?; } 2>"$SCRATCH/time.$name"
    read -r user system < <(tail -n 1 "$SCRATCH/time.$name")
    case $status in
        0) result=ok ;;
        77) result="NOT RUN" ;;
        124) result="FAILED: no end after $minutes minutes" ;;
        *) result=FAILED ;;
    esac
    # Steps run side by side, so only the processor time shows what each one costs.
    summary_line "$name" "$began" "$result ($((user + system)) processor seconds)" >>"$SUMMARY"
    rm "$SCRATCH/running.$name"
}

# Runs a function with steps beside the next steps.
beside() {
    # A signal to the process group comes a second time from the script's own trap.
    { trap stop_jobs EXIT && trap "trap '' TERM HUP; exit 143" TERM HUP && "$1"; } >"$SCRATCH/beside" 2>&1 &
    background=$!
}

# Waits for the steps of `beside`, and fails if any step has failed.
finish() {
    [ -z "$background" ] || wait "$background" || echo "the steps in the background have FAILED" >>"$SUMMARY"
    ! grep -q FAILED "$SUMMARY"
}
