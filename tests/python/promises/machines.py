"""Archives of `tests/it/promises/machine_user.rs`: a state machine, leases, locks and durable actors.

The timers and the idempotency keys of actors follow the wall clock, but an archive must give the same answers on any
date. So the release writes these folders with a shifted clock. That needs the program `faketime`; the replay does not.

In the scripts, `ORDER -> ANSWER` states what the release must answer. @ stands for a prefix, and # for its number.
"""

import shutil
import subprocess
import time
from collections.abc import Callable

from recording import Recording

ENCODINGS = ["compact", "self-describing"]

WRITE_JOURNAL_AND_LEASES = """
    append @a #1; append @b #2; append @a #1;
    lease @lease 86400; lock @held 86400; lock @short 3; lock @released 86400; release @released;
    append @fenced #3 under @held; append @late #4 under @released -> refused; has-key @short -> true"""
ASK_JOURNAL = "append @a #1; append @other #1 -> refused"
ASK_LEASES = """
    has-key @lease -> true; has-key @held -> true; has-key @released -> false; has-key @short until false;
    try-lock @held -> held; try-lock @released until free; try-lock @short until free;
    append fenced-# #5 under @held;
    append late #6 under @released -> refused; append late #7 under @short -> refused"""

WRITE_TIMERS = """
    add @due a 1; add-later @due replaced 1; add-later @due rung 2 -> [a]; add-later @distant rung 73000;
    add-later @cancelled rung 1; cancel @cancelled; add @forgotten a 1; add-later @forgotten rung 1; forget @forgotten;
    show @due -> [a]"""
ASK_TIMERS = "show @due until [a rung]; show @distant -> []; show @cancelled -> []; show @forgotten -> []"

WRITE_KEYS = "add @keyed a 1 -> [a]; add @keyed b 2 -> [a b]"
ASK_KEYS = "add @keyed a 1 -> [a]; add @keyed c 2 -> refused; add @keyed c 3 -> [a b c]; show @keyed -> [a b c]"

# `ba` passes for `ab`, because it has the same bytes. An outage ends the key, so `ab` is added again.
WRITE_BEFORE_OUTAGE = "add @keyed ab 1 -> [ab]; add @keyed ba 1 -> [ab]; add-later @due rung 1"
WRITE_AFTER_OUTAGE = "show @due until [rung]; add @keyed c 2 -> [ab c]"
ASK_AFTER_OUTAGE = "add @keyed ab 1 -> [ab c ab]; show @due -> [rung]"
PAY = "pay Basic none 11 -> None; pay Basic 0 12 -> None; pay Gold none 13 -> None"

# The orders for the data of one period: 1 is before the snapshot, and 2 is in the log.
Script = Callable[[int], list[str]]


def orders(text: str, period: int, prefix: str = "old") -> list[str]:
    return [it.strip().replace("@", f"{prefix}-#-").replace("#", str(period)) for it in text.split(";")]


def actor_orders(text: str, period: int) -> list[str]:
    return [order for encoding in ENCODINGS for order in orders(text, period, encoding)]


def write(case: Recording, script: Script, years: int, in_snapshot: bytes) -> None:
    """Lets the release write while its wall clock is `years` ahead."""
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()
    clock = {"LD_PRELOAD": library, "FAKETIME": f"{years:+}y", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    with case.library_user("machine", case.kill, **clock) as obey:
        if case.snapshot:
            obey(script(1))
            # A snapshot holds the commands of a machine instead of its state, until the replicas have compared it.
            time.sleep(10)
            while not case.has_snapshots():
                obey(["pad"])
                time.sleep(0.2)
            newest = max(case.path.glob("n1/replicated_log/snapshot/0*"))
            assert in_snapshot in newest.read_bytes(), "the snapshot lacks the state of the actors"
        obey(script(2))


def ask_twice(case: Recording, script: Script) -> None:
    """Asks before the level rises, and after that and a restart."""
    questions = ["journal", *(script(1) if case.snapshot else []), *script(2)]
    for last in [["append before 1", "upgrade"], ["append after 2", "journal"]]:
        with case.library_user("machine") as obey:
            obey(questions + last)


def write_machines(case: Recording) -> None:
    """The clock is in the past. So the timers of some days are pending in the folder, and overdue in each replay."""
    write(case, lambda it: actor_orders(WRITE_TIMERS, it) + orders(WRITE_JOURNAL_AND_LEASES, it), -10, b"due_ms")


def machines(case: Recording) -> None:
    write_machines(case)
    case.freeze()
    ask_twice(case, lambda it: actor_orders(ASK_TIMERS, it) + orders(f"{ASK_JOURNAL}; {ASK_LEASES}", it))


def machines_backup(case: Recording) -> None:
    """`backup --dir` replays the log without the machine. So the backup has no outputs for the keys of the journal."""
    write_machines(case)
    case.do("cluster", "backup", "cluster.nwc", "--dir", "n1")
    shutil.rmtree(case.path / "n1")
    case.freeze()
    case.restore("cluster.nwc")
    ask_twice(case, lambda it: actor_orders(ASK_TIMERS, it))


def actor_keys(case: Recording) -> None:
    """The clock is in the future, and the time of a machine never goes back. So the keys do not age for a century.

    This needs a single node, because peers refuse an incarnation from the future.
    """
    write(case, lambda it: actor_orders(WRITE_KEYS, it), 100, b"about")
    case.freeze()
    ask_twice(case, lambda it: actor_orders(ASK_KEYS, it))


def level_2_faults(case: Recording) -> None:
    """Level 3 refuses these payments, and keeps keys through an outage. The entries of level 2 keep their results."""
    write(case, lambda it: actor_orders(WRITE_BEFORE_OUTAGE, it), -10, b"")
    # The replicas put the digests of their states into the log, and a replay stops if its own state differs.
    payments = f"{PAY}; wait 5; append @a 21; append @b 22"
    write(case, lambda it: actor_orders(WRITE_AFTER_OUTAGE, it) + orders(payments, it), -9, b"")
    case.freeze()
    with case.library_user("machine", alone=True) as obey:
        obey(["hash"])
    # Only the log has the refunds. Each snapshot of level 2, also that of the upgrade, reads back as charges.
    with case.library_user("machine") as obey:
        obey(["refunds"])
    ask_twice(case, lambda it: orders(PAY, it) + actor_orders(ASK_AFTER_OUTAGE, it))
