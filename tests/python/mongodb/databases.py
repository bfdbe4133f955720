"""The databases under comparison. Each has `run(case)`, which returns a result in a common format."""

import http.client
import json
from typing import NamedTuple

import mongomock

REFUSED = "refused"


class Case(NamedTuple):
    """A request, and the documents that the collection has before the request."""

    kind: str
    request: dict
    documents: list


def text(value):
    """Returns a text for comparisons. Python's `==` is too weak, because `True == 1`."""
    return json.dumps(value, sort_keys=True, default=str)


def normalized(value):
    """Returns a copy with sorted fields, in which 2.0 is 2. JSON has only one type of number."""
    if isinstance(value, dict):
        return {name: normalized(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return [normalized(element) for element in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value


def comparable(case, result):
    """Returns a text that is the same for equal results. MongoDB defines no order for some kinds of results."""
    result = normalized(result)
    if case.kind in ("filter", "projection", "distinct", "group") and isinstance(result, list):
        result.sort(key=str)
    return text(result)


class Refusal(Exception):
    """The store has refused a request."""


class Store:
    """A new collection of a running `nodewright docs serve`."""

    def __init__(self, address, name, indexes):
        self.connection = http.client.HTTPConnection(address.removeprefix("http://"), timeout=90)
        self.name = name
        self.documents = []
        self.examined = 0  # by the first page of the last query
        self.send("PUT", "", {})
        for number, index in enumerate(indexes):
            self.send("PUT", f"/indexes/i{number}", index)

    def drop(self):
        self.send("DELETE", "", None)
        self.connection.close()

    def send(self, method, route, body):
        path = route if route.startswith("/v1") else f"/v1/collections/{self.name}{route}"
        self.connection.request(method, path, None if body is None else json.dumps(body).encode())
        response = self.connection.getresponse()
        answer = json.loads(response.read())
        if response.status == 404:
            self.connection.close()  # the server may close the connection after an unknown route
        if response.status in (400, 404, 409, 422):
            raise Refusal(answer)
        assert response.status in (200, 201), (path, body, answer)
        return answer

    def load(self, documents):
        if documents is not self.documents and text(documents) != text(self.documents):
            writes = [{"op": "delete_where", "filter": {}}] + [{"op": "insert", "document": it} for it in documents]
            self.send("POST", "/v1/batch", {"writes": [write | {"collection": self.name} for write in writes]})
        self.documents = documents

    def find(self, request):
        page = self.send("POST", "/find", request)
        self.examined = page["examined"]
        found = page["documents"]
        while page["cursor"]:
            page = self.send("POST", "/find", request | {"cursor": page["cursor"]})
            found += page["documents"]
            assert len(found) < 100, f"the pages never end: {request}"
        return [it["document"] for it in found]

    def run(self, case):
        self.load(case.documents)
        try:
            return self.execute(case.kind, case.request)
        except Refusal:
            # The next cases expect the same documents, so they fail if a refused write has changed something.
            return REFUSED

    def execute(self, kind, request):
        match kind:
            case "filter" | "sort":
                return [document["_id"] for document in self.find(request)]
            case "projection":
                return self.find(request)
            case "distinct":
                return self.send("POST", "/distinct", request)["values"]
            case "group":
                return self.send("POST", "/group", request)["groups"]
            case "update":
                new = self.send("POST", "/find_and_update", request).get("document")
                self.documents = [new if new and new["_id"] == old["_id"] else old for old in self.documents]
                return new
            case "find_and_update":
                answer = self.send("POST", "/find_and_update", request).get("document")
            case _:
                answer = self.send("POST", "/patch", request)["matched"]
        self.documents = self.find({})
        return {"answer": answer, "documents": self.documents}


def execute(collection, kind, request):
    """Runs a request on a collection of pymongo or mongomock."""
    query = request["filter"]
    order = {path.lstrip("-"): -1 if path.startswith("-") else 1 for path in request.get("sort", [])}
    order.setdefault("_id", 1)  # MongoDB leaves the order of ties open
    order = list(order.items())
    match kind:
        case "filter":
            return [it["_id"] for it in collection.find(query)]
        case "sort":
            return [it["_id"] for it in collection.find(query, sort=order, skip=request.get("skip", 0))]
        case "projection":
            return list(collection.find(query, dict(request["projection"])))
        case "distinct":
            return collection.distinct(request["field"], query)
        case "group":
            unwind = [{"$unwind": request["unwind"]}] if "unwind" in request else []
            group = {"$group": {"_id": request.get("by")} | request["fields"]}
            return list(collection.aggregate([{"$match": query}, *unwind, group]))
        case "update":
            return collection.find_one_and_update(query, request["patch"], return_document=True)
        case "find_and_update":
            after = request["return"] == "after"
            answer = collection.find_one_and_update(query, request["patch"], sort=order, return_document=after)
        case _:
            answer = collection.update_many(query, request["patch"], upsert=kind == "upsert").matched_count
    return {"answer": answer, "documents": list(collection.find({}, sort=[("_id", 1)]))}


class Mongomock:
    """A collection of mongomock."""

    def __init__(self):
        self.collection = mongomock.MongoClient().test.test

    def run(self, case):
        if "patch" in case.request:
            case = Case(*normalized(list(case)))  # a copy, because mongomock changes values in place
        # `insert_many` would take longer than the request itself.
        self.collection._store._documents = {document["_id"]: document for document in case.documents}
        try:
            return execute(self.collection, case.kind, case.request)
        except NotImplementedError:
            return "not implemented"
        except (mongomock.OperationFailure, TypeError, ValueError, LookupError, AttributeError):
            return REFUSED  # mongomock leaves most type checks to Python


class MongoDB:
    """A collection without indexes on a real MongoDB server."""

    def __init__(self, address, name):
        import pymongo  # only this class needs the package

        self.refusal = pymongo.errors.OperationFailure
        self.client = pymongo.MongoClient(address)
        self.collection = self.client.nodewright_comparison[name]
        self.documents = None

    def drop(self):
        self.collection.drop()
        self.client.close()

    def run(self, case):
        if case.documents is not self.documents:
            self.collection.delete_many({})
            if case.documents:
                self.collection.insert_many(case.documents)
        self.documents = None if "patch" in case.request else case.documents
        try:
            return execute(self.collection, case.kind, case.request)
        except self.refusal:
            return REFUSED
