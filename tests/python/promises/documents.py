"""Writes to a document store, and questions about it."""

from typing import Any

import releases
from programs import request, until
from recording import Recording, without

YEAR_MS = 365 * 86_400_000
EQUAL_TODAY = ("overlapping", "null_and_missing")
SPECIAL_KEY = "$serde_json::private::RawValue"


def key(number: int) -> str:
    return f"{number:032x}"


class Collection:
    """A new collection. Writes are not recorded."""

    def __init__(self, case: Recording, name: str, *documents: dict[str, Any], **options: int) -> None:
        self.case, self.path = case, f"/v1/collections/{name}"
        self.write("PUT", "", options)
        self.add(*documents)

    def send(self, method: str, path: str, body: Any = None, key: str | None = None) -> Any:
        return until(path, lambda: request(self.case.nodes.https[0], method, self.path + path, body, key))

    def write(self, method: str, path: str, body: Any = None, key: str | None = None) -> None:
        answer = self.send(method, path, body, key)
        assert answer["status"] < 300, (self.path, path, answer)

    def add(self, *documents: dict[str, Any]) -> None:
        for document in documents:
            self.write("POST", "/documents", document)

    def offer(self, *documents: dict[str, Any]) -> list[int]:
        """Adds documents that one release accepts and another refuses."""
        return [self.send("POST", "/documents", document)["status"] for document in documents]

    def index(self, field: str, **options: bool) -> None:
        self.write("PUT", f"/indexes/{field.replace('.', '_')}", {"fields": [field], **options})
        until(
            "the index", lambda: all(it["state"] == "Ready" for it in self.send("GET", "/indexes")["body"]["indexes"])
        )


def write_by_id(case: Recording, name: str) -> None:
    it = Collection(case, name, {"_id": "ada", "born": 1815, "tags": ["a", "b"], "mail": "a@x", "none": None})
    it.index("mail", unique=True, sparse=True)
    it.add({"_id": "ü/ 1", "big": 2**63 + 1, "small": -(2**63), "float": 0.1, "deep": {"a": [{"b": []}]}}, {"_id": "x"})
    it.add({"generated": "id"})
    assert it.offer({"_id": "twin", "mail": "a@x"}) == [409]
    for patch in [
        {"$set": {"address.city": "Graz"}, "$inc": {"born": 1}},
        {"$push": {"tags": "c"}},
        {"$pull": {"tags": "a"}},
        {"$add": {"tags": "d"}},
        {"$unset": {"none": True}},
        {"merged": {"in": 1}},
    ]:
        it.write("PATCH", "/documents/ada", patch)
    it.write("PUT", "/documents/put", {"version": 1})
    it.write("PUT", "/documents/put", {"version": 2})
    it.write("DELETE", "/documents/x")
    writes = [{"op": "insert", "collection": name, "document": {"_id": f"batch{number}"}} for number in range(2)]
    assert request(case.nodes.https[0], "POST", "/v1/batch", {"writes": writes})["status"] == 200
    Collection(case, f"{name}_dropped", {"_id": "gone"}).write("DELETE", "")


def write_refused_then_accepted(case: Recording, name: str) -> None:
    """4a6ecef refuses the first b and accepts the second. By the rules of c7e58cf, it is the other way round."""
    it = Collection(case, name)
    it.index("l.k", unique=True)
    it.add({"_id": "a", "l": [{"k": 1}]})
    assert sorted(it.offer({"_id": "b", "l": [{"k": 2}]}, {"_id": "b", "l": {"k": 3}, "acked": True})) == [201, 409]


def write_where_rules_changed(case: Recording, prefix: str) -> None:
    write_by_id(case, f"{prefix}by_id")
    write_refused_then_accepted(case, f"{prefix}refused")
    tagged = [{"_id": "a", "tag": "x"}, {"_id": "b", "tag": ["x"]}, {"_id": "c", "tag": None}, {"_id": "d"}]
    Collection(case, f"{prefix}delete_where", *tagged).write("POST", "/delete", {"filter": {"tag": "x"}})
    it = Collection(case, f"{prefix}patch_where", *tagged)
    it.write("POST", "/patch", {"filter": {"tag": "x"}, "patch": {"$inc": {"n": 1}}})
    it.write("POST", "/patch", {"filter": {"tag": None}, "patch": {"$set": {"null": True}}})
    it = Collection(case, f"{prefix}min", {"_id": "a", "n": 5, "text": "b", "none": None, "list": [2]})
    for field, value in {"n": 3, "text": 1, "none": 1, "list": {}, "missing": 1}.items():
        it.send("PATCH", "/documents/a", {"$min": {field: value}})
        it.send("PATCH", "/documents/a", {"$max": {field: 0}})
    Collection(case, f"{prefix}unset", {"_id": "a", "l": [1, 2, 3]}).write(
        "PATCH", "/documents/a", {"$unset": {"l.1": True}}
    )
    it = Collection(case, f"{prefix}overlapping")
    it.index("l", unique=True)
    it.offer({"_id": "a", "l": [1, 2]}, {"_id": "b", "l": [2, 3]}, {"_id": "c", "l": 1}, {"_id": "d", "l": [1, 2]})
    it = Collection(case, f"{prefix}null_and_missing")
    it.index("mail", unique=True)
    it.offer({"_id": "a", "mail": None}, {"_id": "b"}, {"_id": "c"})
    Collection(case, f"{prefix}long_lifetime", {"_id": "stays"}, expire_after_ms=YEAR_MS)
    it = Collection(case, f"{prefix}short_lifetime", {"_id": "expires"}, expire_after_ms=1000)
    until("the end of the lifetime", lambda: it.send("GET", "/documents/expires")["status"] == 404)


def write_at_level_2(case: Recording, name: str, client: int) -> list[Any]:
    """Returns two requests to repeat. Their idempotency keys are numbered, so the second has superseded the first."""
    it = Collection(case, name, {"_id": "counter", "n": 0}, {"_id": "special", "a": {SPECIAL_KEY: "x"}})
    keys = [key(int.from_bytes(b"nwno") << 96 | client << 32 | number) for number in (1, 2)]
    for each in keys:
        it.write("PATCH", "/documents/counter", {"$inc": {"n": 1}}, each)
    it.write("PATCH", "/documents/counter", {"$set": {"_id": "counter", "own_id": True}})
    keep = without("receipt", "detail", "title", "message", "hint")
    return [["PATCH", f"{it.path}/documents/counter", {"$inc": {"n": 1}}, keep, each] for each in keys]


def write_large_index(case: Recording) -> None:
    """The index is built in several steps."""
    it = Collection(case, "large")
    for first in range(0, 5200, 400):
        it.write("POST", "/documents", [{"_id": f"{n:04}", "n": n} for n in range(first, first + 400)])
    it.index("n")


def write_many_keys(case: Recording) -> Collection:
    """4a6ecef remembers 4,096 keys. So it counts again if the first key is repeated afterwards."""
    it = Collection(case, "keys", {"_id": "first", "n": 0}, {"_id": "others", "n": 0})
    for number in range(1, 4102):
        it.write("PATCH", "/documents/first" if number == 1 else "/documents/others", {"$inc": {"n": 1}}, key(number))
    return it


def repeat_keys(it: Collection) -> None:
    it.write("PATCH", "/documents/first", {"$inc": {"n": 1}}, key(1))
    it.write("PATCH", "/documents/others", {"$inc": {"n": 1}}, key(4100))


def pad_until_snapshot(case: Recording) -> None:
    it = Collection(case, "padding")
    while not case.has_snapshots():
        it.write("PUT", "/documents/pad", {"pad": "x" * 500_000})
    it.write("DELETE", "")


def ask_everything(case: Recording, node: int = 0, revisions: bool = True) -> None:
    """Records the collections with their options and indexes, and all documents."""

    def described(answer: Any) -> Any:
        def collection(it: Any) -> Any:
            # Today's rules call these values of a unique index equal. The documents stay, and the index reports them.
            is_reported = case.commit == releases.FIRST and it["name"].endswith(EQUAL_TODAY)
            states = [{"Failed": {}} if is_reported else index["state"] for index in it["indexes"]]
            indexes = [
                {"spec": index["spec"], "state": state} for index, state in zip(it["indexes"], states, strict=True)
            ]
            return {"name": it["name"], "documents": it["documents"], "options": it["options"], "indexes": indexes}

        return {"status": 200, "body": {"collections": [*map(collection, answer["body"]["collections"])]}}

    for it in case.http(node, "GET", "/v1/collections", None, described)["body"]["collections"]:
        keep = without("at", "examined", "cursor", *([] if revisions and it["name"] != "new" else ["revision"]))
        # The large collection is read through its index.
        ranges = [{"n": {"$gte": n, "$lt": n + 1000}} for n in range(0, it["documents"], 1000)]
        queries = [{"filter": part, "sort": ["n"], "demand_index": True} for part in ranges]
        path = f"/v1/collections/{it['name']}/find"
        pages = [
            case.http(node, "POST", path, it | {"limit": 1000}, keep) for it in (queries if len(ranges) > 1 else [{}])
        ]
        assert sum(len(page["body"]["documents"]) for page in pages) == it["documents"], it


def write_new(case: Recording, name: str, node: int = 0) -> None:
    def status(answer: Any) -> Any:
        assert answer["status"] < 300, answer
        return {"status": answer["status"]}

    # The releases answer this with different statuses.
    case.http(node, "PUT", "/v1/collections/new", {}, lambda it: {"body": {"changed": it["body"]["changed"]}})
    case.http(node, "POST", "/v1/collections/new/documents", {"_id": name}, status, key(int.from_bytes(name.encode())))
