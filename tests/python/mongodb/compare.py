"""Compares the document store with mongomock, and with itself without indexes, on random requests.

If NODEWRIGHT_MONGODB has the address of a real MongoDB, each case also runs there. This needs the package pymongo.
"""

import argparse
import os
import re
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import corrections
import quirks
import result_corrections  # noqa: F401 (the import installs the corrections)
import update_corrections  # noqa: F401
from databases import REFUSED, Case, MongoDB, Mongomock, Store, comparable, text
from generator import ROUND, Generator
from shrink import shrink

GUIDE = Path(__file__).resolve().parents[3] / "src/guide/from_mongodb.md"
SECTION = "## Differences that the comparison finds"
MISTAKES = Path(__file__).resolve().with_name("README.md")
EQUAL = "equal"
UNEXPLAINED = "UNEXPLAINED"


class Round:
    """Runs the requests of one seed. Each request sees the writes before it, so the indexes must follow the writes."""

    def __init__(self, address, seed):
        self.seed = seed
        self.generator = Generator(seed)
        name = f"round-{os.getpid()}-{seed}"
        self.plain = Store(address, f"{name}-plain", [])
        self.indexed = Store(address, f"{name}-indexed", self.generator.indexes)
        self.mock = Mongomock()
        self.real = MongoDB(real, name) if (real := os.environ.get("NODEWRIGHT_MONGODB")) else None
        self.counts = Counter()

    def run(self):
        """Returns a description of the first unexplained difference, or None."""
        # A judge returns EQUAL, UNEXPLAINED, or the name of a known difference.
        judges = {"with indexes": self.judge_indexed, "mongomock": self.judge_mock}
        if self.real:
            judges["MongoDB"] = self.judge_real
        documents = self.generator.documents
        for kind, request in self.generator.requests():
            case = Case(kind, request, documents)
            result = self.plain.run(case)
            documents, ours = self.plain.documents, comparable(case, result)
            for title, judge in judges.items():
                verdict = judge(case, ours)
                self.counts[title, verdict] += 1
                if verdict == UNEXPLAINED:
                    return self.describe(case, title, judge)
            self.count_coverage(case, result)

    def drop(self):
        for database in filter(None, [self.plain, self.indexed, self.real]):
            database.drop()

    def ours(self, case):
        return comparable(case, self.plain.run(case))

    def mocked(self, case, names):
        return comparable(case, corrections.run(self.mock, case, names))

    def judge_indexed(self, case, ours):
        return EQUAL if comparable(case, self.indexed.run(case)) == ours else UNEXPLAINED

    def judge_mock(self, case, ours):
        # The corrected result always counts. Otherwise the store could share a mistake with mongomock.
        names = corrections.NAMES
        if self.mocked(case, names) != ours:
            return UNEXPLAINED
        if self.mocked(case, []) == ours:
            return EQUAL
        # A case can need several corrections. Bisection finds one that turns a wrong result into the right one.
        wrong, right = 0, len(names)
        while right - wrong > 1:
            middle = (wrong + right) // 2
            wrong, right = (wrong, middle) if self.mocked(case, names[:middle]) == ours else (middle, right)
        return names[wrong]

    def judge_real(self, case, ours):
        result = self.real.run(case)
        if comparable(case, result) == ours:
            return EQUAL
        for name, applies in quirks.REQUEST_RULES.items():
            if applies(case.request, result):
                return name
        for name, applies in quirks.DOCUMENT_RULES.items():
            others = [document for document in case.documents if not applies(case.request, document)]
            if len(others) < len(case.documents):
                case = case._replace(documents=others)
                if comparable(case, self.real.run(case)) == self.ours(case):
                    return name
        return UNEXPLAINED

    def count_coverage(self, case, result):
        self.counts["cases", case.kind] += 1
        if result == REFUSED:
            self.counts["coverage", f"{case.kind} is refused"] += 1
        elif case.kind == "filter":
            self.counts["coverage", "filter matches some but not all"] += 0 < len(result) < len(case.documents)
        elif case.kind == "update":
            self.counts["coverage", "update changes the document"] += result not in case.documents
        if case.kind in ("filter", "sort") and result and result != REFUSED:
            self.counts["coverage", f"{case.kind} reads less with indexes"] += (
                self.indexed.examined < self.plain.examined
            )

    def describe(self, case, title, judge):
        case = shrink(case, lambda smaller: judge(smaller, self.ours(smaller)) == UNEXPLAINED)
        lines = {
            case.kind: text(case.request),
            "documents": text(case.documents),
            "indexes": text(self.generator.indexes),
            "without indexes": self.ours(case),
            "with indexes": comparable(case, self.indexed.run(case)),
            "corrected mongomock": self.mocked(case, corrections.NAMES),
        }
        if self.real:
            lines["MongoDB"] = comparable(case, self.real.run(case))
        heading = f"Unexplained difference ({title}). Repeat it with --seed {self.seed} --rounds 1"
        return "\n".join([heading] + [f"  {name}: {line}" for name, line in lines.items()])


def run_round(address, seed):
    round = Round(address, seed)
    try:
        return round.run(), round.counts
    finally:
        round.drop()


def weak_coverage(counts):
    """Yields complaints if the cases prove too little: empty results and unused indexes are always equal."""
    least_shares = {
        "filter matches some but not all": 0.4,
        "filter reads less with indexes": 0.15,
        "sort reads less with indexes": 0.1,
        "update changes the document": 0.4,
    }
    for name, share in least_shares.items():
        if counts["coverage", name] < share * counts["cases", name.split()[0]]:
            yield f'"{name}" holds in less than {share:.0%} of the cases'


def errors_in_guide():
    section = GUIDE.read_text(encoding="utf-8").partition(SECTION)[2].partition("\n## ")[0]
    tables = section + "\n" + MISTAKES.read_text(encoding="utf-8")
    listed = set(re.findall(r"^\| `([a-z-]+)` \| .+ \| .+ \|$", tables, re.MULTILINE))
    for name in sorted(listed ^ {*corrections.NAMES, *quirks.NAMES}):
        fault = "list the unknown" if name in listed else "lack the"
        yield f"{GUIDE.name} and {MISTAKES.name} {fault} difference `{name}`"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="HTTP address of `nodewright docs serve`")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first round")
    parser.add_argument("--rounds", type=int, default=200, help=f"each round has {sum(ROUND.values())} cases")
    parser.add_argument("--failures", type=int, default=3, help="stop after so many unexplained differences")
    options = parser.parse_args()

    counts, failures = Counter(), []
    seeds = range(options.seed, options.seed + options.rounds)
    with ProcessPoolExecutor(4) as pool:
        for failure, more in pool.map(partial(run_round, options.address), seeds):
            counts += more
            failures += [failure] if failure else []
            if len(failures) >= options.failures:
                pool.shutdown(cancel_futures=True)
                break
    for title in ("cases", "coverage", "with indexes", "mongomock", "MongoDB"):
        rows = [f"{count:8}  {name}" for (group, name), count in counts.most_common() if group == title]
        print(f"{title}:", *rows or ["    not run"], sep="\n")
    if not failures and options.rounds >= 20:  # the shares of fewer rounds vary too much
        failures += weak_coverage(counts)
    sys.exit("\n".join([*failures, *errors_in_guide()]) or None)


if __name__ == "__main__":
    main()
