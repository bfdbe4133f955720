"""Writes that have another result from cluster level 3 on. In a log of level 2, each keeps its old, faulty result."""

from documents import Collection
from programs import exchange, until
from recording import Recording

# Steps on one file, and its content afterwards: a digit pushes itself, `x` deletes, and `u` undoes.
# `X` deletes through the last node, which must keep nothing for an undo.
UNDO_STEPS = {"12x3u": "1", "1x2u": "2", "1222u": "2", "11u": "1", "12Xu": "1"}


def write_misread_paths(case: Recording) -> None:
    """Each request misses the field that it seems to name. Each has its own collection, so that none hides another."""
    rows = [{"_id": f"r{n}", "PM2.5": n, "$net": n, "a,b": n, "v1.0": [{"c.d": n}], "p": {"q": n}} for n in (1, 2)]
    missed, mark = {"filter": {"PM2.5": {"$ne": 1}}}, {"patch": {"$set": {"marked": True}}}
    for name, request in {
        "delete_where": ("POST", "/delete", missed),
        "patch_where": ("POST", "/patch", missed | mark),
        "sort": ("POST", "/find_and_delete", {"filter": {}, "sort": ["-PM2.5"]}),
        "projection": ("POST", "/find_and_update", {"filter": {}, "projection": ["PM2.5"]} | mark),
        "inc": ("PATCH", "/documents/r1", {"$inc": {"PM2.5": 1}}),
        "pull": ("PATCH", "/documents/r1", {"$pull": {r"v1\.0": {"c.d": 1}}, "$set": {"marked": True}}),
        "merge": ("PATCH", "/documents/r1", {"p.q": 5}),
        "index_dot": ("PUT", "/indexes/missed", {"fields": ["PM2.5"]}),
        "index_dollar": ("PUT", "/indexes/missed", {"fields": ["net"]}),
        "index_comma": ("PUT", "/indexes/missed", {"fields": ["a", "b"]}),
    }.items():
        Collection(case, name, *rows).write(*request)


def write_undos(case: Recording) -> list[str]:
    """Returns the names of the files."""

    def send(node: int, text: str) -> str:
        return until(text, lambda: exchange(case.nodes.links[node], text))

    for name, content in UNDO_STEPS.items():
        for step in name:
            if step == "u":
                send(0, f"FILE UNDO {name}\n")  # a refusal is a result, too
            else:
                text = f"FILE PUSH 1 {name}\n{step}" if step.isdigit() else f"FILE DELETE {name}\n"
                assert "ERR" not in send(-1 if step == "X" else 0, text), text
        assert (pulled := send(0, f"FILE PULL {name}\n")) == content, (name, pulled)
    return list(UNDO_STEPS)
