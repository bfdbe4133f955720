# shellcheck shell=bash
# Runs the checks of `checks.sh` as steps: each with a time limit, each once, and also after another has failed.
# Source this file, and then call `select_steps`, `step` for each check, and `finish`.
set -euo pipefail
SCRIPT=$(realpath "$0")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec </dev/null
export CARGO_TERM_COLOR=never PYTHONDONTWRITEBYTECODE=1
# A variable that is left from a replay would make each simulated test run other worlds.
unset NODEWRIGHT_SEED NODEWRIGHT_SEEDS NODEWRIGHT_SETUP
# Checks read the names of tests from their output.
export CARGO_TERM_QUIET=false

if [[ "${1:-}" =~ ^(-h|--help)$ ]]; then
    sed -n '2,/^[^#]/s/^# \?//p' "$SCRIPT"
    sed -n 's/^ *step \([a-z0-9_]*\) [0-9]* *# \(.*\)/  \1\t\2/p' "$SCRIPT" | expand -t 16
    exit
fi

SCRATCH=$(mktemp -d)
export SUMMARY=$SCRATCH/summary
: >"$SUMMARY"
selected=() background=() yielded_minutes=0
# shellcheck disable=SC2046
stop_jobs() { kill $(jobs -p) 2>/dev/null || true; }
trap 'stop_jobs; report || true; rm -rf "$SCRATCH"' EXIT

# summary_line NAME BEGAN RESULT
summary_line() { printf '%-14s %5d s  %s\n' "$1" $((SECONDS - $2)) "$3"; }

# Prints the last lines of a step's output, and names the tests that have failed or have not ended.
excerpt() {
    printf '\n=== end of the step %s ===\n' "$1"
    tail -n 25 "$SCRATCH/output.$1" | cut -c -200
    # A check goes on after a command has failed, so its last lines may show only successes.
    grep --text --max-count 3 --before-context 6 '^FAILED: line ' "$SCRATCH/output.$1" | cut -c -300 || true
    grep --text --max-count 5 --after-context 3 ' panicked at ' "$SCRATCH/output.$1" | cut -c -300 || true
    awk '/^test .* has been running for over/ { open[$2] }
         /^test .* \.\.\. / { delete open[$2] }
         /^test .* \.\.\. FAILED/ { print "failed: " $2 }
         END { for (name in open) print "has not ended: " name }' "$SCRATCH/output.$1"
}

# Prints the output of the steps in the background, the failures and the summary; also if the run is interrupted.
report() {
    local file name
    for file in "$SCRATCH"/beside.*; do [ ! -e "$file" ] || cat "$file"; done
    for file in "$SCRATCH"/running.*; do
        [ ! -e "$file" ] || summary_line "${file##*.}" "$(<"$file")" INTERRUPTED >>"$SUMMARY"
    done
    # A log may keep only its end.
    for name in $(awk '$3 == "s" && $4 ~ /^(FAILED|INTERRUPTED)/ { print $1 }' "$SUMMARY"); do excerpt "$name"; done
    printf '\n=== steps after %d s ===\n' "$SECONDS"
    cat "$SUMMARY"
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
    local name=$1 minutes=$(($2 + yielded_minutes)) began=$SECONDS status=0 result check user system
    [[ ${#selected[@]} -eq 0 || " ${selected[*]} " == *" $name "* ]] || return 0
    printf '\n=== %s ===\n' "$name"
    echo "$began" >"$SCRATCH/running.$name"
    : >"$SCRATCH/output.$name"
    # Without job control, a background job would ignore SIGINT, which tests send to their nodes.
    set -m
    # A shell of its own takes the time, because this one also counts the steps in the background when they end.
    # shellcheck disable=SC2016
    TIMEFORMAT='%0U %0S' timeout --kill-after 30 "${minutes}m" bash -c 'time bash .ci/checks.sh "$0" 2>&1' "$name" \
        >>"$SCRATCH/output.$name" 2>"$SCRATCH/time.$name" &
    check=$!
    set +m
    tail --lines +1 --follow --sleep-interval 0.2 --pid "$check" "$SCRATCH/output.$name" &
    wait "$check" || status=$?
    wait $! || true
    # `timeout` ends with its own child, and would leave others that ignore its signal.
    [ "$status" != 124 ] || kill -KILL -- "-$check" 2>/dev/null || true
    case $status in
        0) result=ok ;;
        77) result="NOT RUN" ;;
        124) result="FAILED: no end after $minutes minutes" ;;
        *) result=FAILED ;;
    esac
    # Steps run side by side, so only the processor time shows what each one costs.
    if read -r user system < <(grep -E '^[0-9]+ [0-9]+$' "$SCRATCH/time.$name"); then
        result+=" ($((user + system)) processor seconds)"
    fi
    summary_line "$name" "$began" "$result" >>"$SUMMARY"
    rm "$SCRATCH/running.$name"
}

# Runs a function with steps beside the next steps.
beside() {
    # A signal to the process group comes a second time from the script's own trap.
    { trap stop_jobs EXIT && trap "trap '' TERM HUP; exit 143" TERM HUP && "$1"; } >"$SCRATCH/beside.$1" 2>&1 &
    background+=($!)
}

# yield_processor NICENESS: in a function of `beside`, the next steps get the processor time that the others leave.
yield_processor() {
    renice -n "$1" -p "$BASHPID" >/dev/null
    # Such a step may stand still for as long as all others take, which says nothing about the step.
    yielded_minutes=90
}

# Waits for the steps of `beside`, so that the next steps run alone.
gather() {
    local job
    for job in "${background[@]}"; do
        wait "$job" || echo "the steps in the background have FAILED" >>"$SUMMARY"
    done
    background=()
}

# Ends the run. Fails if any step has failed, or if one that was asked for by name has not run.
finish() {
    gather
    ! grep -q FAILED "$SUMMARY" || exit 1
    [ ${#selected[@]} -eq 0 ] || ! grep -q 'NOT RUN' "$SUMMARY" || exit 3
}
