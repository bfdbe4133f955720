"""Generates a client for an empty store, and calls every route with typed models.

Usage: generated_client.py URL TOKEN
"""

import importlib
import json
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

import httpx

URL, TOKEN = sys.argv[1:]
API = httpx.get(f"{URL}/v1/openapi.json", headers={"authorization": f"Bearer {TOKEN}"}, trust_env=False).json()
ROUTES = {route["operationId"]: route for path in API["paths"].values() for route in path.values()}


def generate(folder):
    Path(folder, "api.json").write_text(json.dumps(API))
    Path(folder, "config.json").write_text('{"post_hooks": []}')  # the hooks only format the code
    arguments = "generate --path api.json --config config.json --meta none --output-path store --fail-on-warning"
    subprocess.run([sys.executable, "-m", "openapi_python_client", *arguments.split()], cwd=folder, check=True)
    sys.path.insert(0, folder)
    return importlib.import_module("store"), importlib.import_module("store.models")


def call(route, expected, *path, **arguments):
    """Checks that the answer has the expected model, and that the model keeps every field."""
    called.add(route)
    response = importlib.import_module(f"store.api.default.{route}").sync_detailed(*path, client=client, **arguments)
    assert isinstance(response.parsed, expected), (route, response)
    assert expected is str or response.parsed.to_dict() == json.loads(response.content), (route, response)
    return response.parsed


def document(**fields):
    return m.Document.from_dict(fields)


def where(**fields):
    return m.Filter.from_dict(fields)


def increment(field):
    return m.Patch.from_dict({"$inc": {field: 1}})


def create():
    assert call("create_collection", m.Changed, "c", body=m.CollectionOptions()).changed
    call("create_index", m.Changed, "c", "n", body=m.IndexOptions(fields=["n"], unique=True))
    key = str(uuid.uuid4())
    call("add_documents", m.WriteResult, "c", body=document(_id="a", n=1, tags=["x", "y"]), idempotency_key=key)
    assert call("outcome", m.Outcome, key).result[0].id == "a"
    call("add_documents", m.BatchResult, "c", body=[document(_id="b", n=20, tags=["x"])])
    put = call("put_document", m.WriteResult, "c", "ü/1", body=document(n=29), if_none_match="*")
    call("patch_document", m.WriteResult, "c", put.id, body=increment("n"), revision=put.revision)
    assert call("get_document", m.Read, "c", put.id).document["n"] == 30
    assert call("get_document", m.Problem, "c", "nobody").state is m.Effect.NOT_DONE


def inspect():
    call("openapi", m.Description)
    assert call("status", m.Status).store.collections[0].documents == 3
    assert call("members", m.Members).members[0].leads
    assert call("remove_member", m.Problem, "nobody").code == "no_member"
    assert call("list_collections", m.Collections).collections == [call("read_collection", m.Collection, "c")]
    assert call("list_indexes", m.Indexes, "c").indexes[0].state == "Ready"
    assert call("create_index", m.Problem, "c", "x", body=m.IndexOptions(["missing"], unique=True)).code == "duplicates"
    assert len(call("list_indexes", m.Indexes, "c").indexes[1].state.failed.holders) == 2
    assert call("changes", m.Changes, after=0).changes[0].type_ is m.ChangeType.PUT


def query():
    page = call("find", m.Page, "c", body=m.Query(sort=["-n"], skip=1, limit=1, projection="n"))
    assert page.documents[0].document == document(_id="b", n=20)
    assert call("count", m.Count, "c", body=m.CountQuery(filter_=where(tags="x"))).count == 2
    assert call("explain", m.Plan, "c", body=m.Query(filter_=where(n=1))).plan.access.index.name == "n"
    assert call("explain", m.Plan, "c", body=m.Query(filter_=where(k=1))).plan.access == "Scan"
    assert call("distinct", m.Distinct, "c", body=m.DistinctQuery(field="tags")).values == ["x", "y"]
    fields = m.Accumulators()
    fields["total"], fields["size"] = m.Accumulator(sum_="n"), m.Accumulator(count=m.AccumulatorCount())
    groups = call("group", m.Groups, "c", body=m.GroupQuery(unwind="tags", by="tags", fields=fields, sort="-total"))
    assert [(it.field_id, it["total"], it["size"]) for it in groups.groups] == [("x", 21, 2), ("y", 1, 1)]


def write_by_filter():
    claim = m.FindAndUpdate(where(), increment("n"), sort="-n", return_=m.FindAndUpdateReturn.BEFORE)
    assert call("find_and_update", m.WriteResult, "c", body=claim).document["n"] == 30
    upsert = m.FindAndUpdate(where(n=40), increment("k"), upsert=True)
    assert call("find_and_update", m.WriteResult, "c", body=upsert).inserted == 1
    assert call("find_and_delete", m.WriteResult, "c", body=m.FindAndDelete(where(n=40))).document["k"] == 1
    assert call("patch_where", m.WriteResult, "c", body=m.PatchQuery(where(), increment("k"), limit=1)).next_ == "a"
    assert call("patch_where", m.WriteResult, "c", body=m.PatchQuery(where(n=50), increment("k"), upsert=True)).inserted
    writes = [
        m.InsertWrite(op="insert", collection="c", document=document(n=60)),
        m.PatchOneWrite(op="patch_one", collection="c", filter_=where(n=1), patch=increment("k"), sort=["n"]),
        m.DeleteOneWrite(op="delete_one", collection="c", filter_=where(n=50)),
    ]
    assert call("batch", m.BatchResult, body=m.Batch(writes)).results[2].deleted == 1
    assert call("delete_where", m.WriteResult, "c", body=m.DeleteQuery(filter_=where(n=60), batches=True)).deleted


def events(route, *path, **arguments):
    """Returns the typed events of a watch. The generated call waits for the end, which the token's expiry causes."""
    schemas = ROUTES[route]["responses"]["200"]["content"]["text/event-stream"]["x-events"]
    for lifetime_ms in (1000, 8000):  # on a busy machine, the first token may expire too early
        token = call("create_watch_token", m.WatchToken, body=m.WatchTokenOptions(expire_after_ms=lifetime_ms)).token
        found = []
        for block in call(route, str, *path, watch_token=token, **arguments).strip().split("\n\n"):
            event = dict(line.split(": ", 1) for line in block.split("\n"))
            model, data = getattr(m, schemas[event["event"]]["$ref"].split("/")[-1]), json.loads(event["data"])
            found.append(model.from_dict(data))
            assert found[-1].to_dict() == data
        if any(isinstance(it, (m.Change, m.PositionEvent)) for it in found):
            return found
    raise AssertionError(f"{route} sent only {found}")


def watch():
    first, *_, state, end = events("watch_collection", "c", state=True)
    assert first.found.id == "a" and state.index > 0 and "expired" in end.message
    assert events("watch_all", state=True, last_event_id=0)[0].document.field_id == "a"


def delete():
    assert call("delete_document", m.WriteResult, "c", "a").deleted == 1
    assert call("drop_index", m.Changed, "c", "n").changed
    assert call("drop_collection", m.Changed, "c").changed


with tempfile.TemporaryDirectory() as folder:
    store, m = generate(folder)
    objects = {name for name, schema in API["components"]["schemas"].items() if schema.get("type") == "object"}
    assert objects <= set(m.__all__), objects - set(m.__all__)
    client, called = store.AuthenticatedClient(URL, TOKEN, timeout=60, httpx_args={"trust_env": False}), set()
    for step in (create, inspect, query, write_by_filter, watch, delete):
        step()
    assert called == set(ROUTES), set(ROUTES) - called
    print(f"{len(called)} routes called, {len(m.__all__)} models generated")
