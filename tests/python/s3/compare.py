"""Sends the same random requests to MinIO and to the front, and compares the answers.

Usage: compare.py PROGRAM [SEED [REQUESTS]]     minio must be on the PATH

src/service/ring/gateway/s3/mod.rs lists the differences that the requests avoid, and the one that is accepted.
"""

import collections
import datetime
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from rig import MIB, Ring, client, code, free_port, until

BUCKETS = ["one", "one", "one", "two.x"]
# MinIO hides the keys below an object, so no key here is the folder of another.
KEYS = ["a.txt", "a/b", "a/c d", "a/d/e", "a-b", "b+c", "ä/ö", "z&<>", "zz%41"]
PREFIXES = ["", "", "a", "a/", "a/d", "ä", "b+", "none"]
BODIES = [b"", b"1", b"0123456789", b"x" * 70_000]
LARGE = b"y" * (5 * MIB)
DATES = [datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2001, 2200)]
COMPARED = {"Body", "ETag", "ContentLength", "ContentRange", "ContentType", "CacheControl", "Metadata", "Size", "Key"}
COMPARED |= {"IsTruncated", "KeyCount", "Contents", "CommonPrefixes", "Prefix", "Buckets", "Name", "Deleted", "Errors"}
COMPARED |= {"Code", "CopyObjectResult", "CopyPartResult", "Parts", "PartNumber"}


def essence(value: Any, name: str = "") -> Any:
    """Leaves out times, ids and tokens."""
    if isinstance(value, dict) and name != "Metadata":
        return {name: essence(inner, name) for name, inner in value.items() if name in COMPARED}
    if isinstance(value, list):
        return [essence(inner) for inner in value]
    return value.read() if hasattr(value, "read") else value


class Server:
    def __init__(self, s3: Any) -> None:
        self.s3 = s3
        self.uploads: list[str] = []

    def answer(self, operation: str, arguments: dict[str, Any]) -> tuple[int, Any]:
        if "UploadId" in arguments:
            arguments = arguments | {"UploadId": self.uploads[arguments["UploadId"]]}
        try:
            answer = getattr(self.s3, operation)(**arguments)
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"]
        if operation == "create_multipart_upload":
            self.uploads.append(answer["UploadId"])
        return answer["ResponseMetadata"]["HTTPStatusCode"], essence(answer)


class Requests:
    """Makes requests, and learns ETags and uploads from their answers."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.tags: dict[tuple[str, str], str] = {}
        self.begun = 0
        self.open: dict[int, tuple[dict[str, str], dict[int, str]]] = {}

    def some(self, **choices: list[Any]) -> dict[str, Any]:
        return {name: self.random.choice(values) for name, values in choices.items() if self.random.random() < 0.3}

    def one_of(self, **choices: list[Any]) -> dict[str, Any]:
        return dict(list(self.some(**choices).items())[-1:])

    def next(self) -> tuple[str, dict[str, Any]]:
        choose = self.random.choice
        bucket = {"Bucket": choose(BUCKETS)}
        place, source = bucket | {"Key": choose(KEYS)}, {"Bucket": "one", "Key": choose(KEYS)}
        tags = [self.tags.get(tuple(place.values()), '"none"'), '"other"']
        labels = self.some(ContentType=["a/b"], CacheControl=["no-store"], Metadata=[{"a": "1"}, {"b-c": "x y"}])
        lists = bucket | self.some(Prefix=PREFIXES, Delimiter=["/"], MaxKeys=[1, 2, 1000])
        after = [key for key in KEYS if "/" not in key and key.startswith(lists.get("Prefix", ""))] or [""]
        reads = place | self.one_of(
            Range=["bytes=0-0", "bytes=3-", "bytes=-4", "bytes=2-99", "bytes=99999999-"],
            IfMatch=tags,
            IfNoneMatch=tags,
            IfModifiedSince=DATES,
            IfUnmodifiedSince=DATES,
        )
        conditions = self.one_of(IfNoneMatch=["*"], IfMatch=tags) if tuple(place.values()) in self.tags else {}
        replaced = choose([{}, labels | {"MetadataDirective": "REPLACE"}])
        requests = [
            (1, "create_bucket", bucket),
            (1, "delete_bucket", bucket),
            (1, "head_bucket", bucket),
            (1, "list_buckets", {}),
            (9, "put_object", place | labels | conditions | {"Body": choose(BODIES)}),
            (9, choose(["get_object", "head_object"]), reads),
            (3, "copy_object", place | replaced | {"CopySource": source}),
            (5, "delete_object", place),
            (
                1,
                "delete_objects",
                bucket | {"Delete": {"Objects": [{"Key": it} for it in self.random.sample(KEYS, 7)]}},
            ),
            (4, "list_objects_v2", lists | self.some(StartAfter=after)),
            (3, "list_objects", lists | self.some(Marker=after)),
            (2, "create_multipart_upload", {"Bucket": "one", "Key": place["Key"]} | labels),
        ]
        if self.open:
            number = choose(list(self.open))
            upload, parts = self.open[number][0] | {"UploadId": number}, self.open[number][1]
            chosen = [
                {"PartNumber": it, "ETag": parts.get(it, '"00"')} for it in (1, 2, 3) if self.random.random() < 0.5
            ]
            requests += [
                (7, "upload_part", upload | {"PartNumber": choose([1, 2, 3]), "Body": choose([b"part", LARGE])}),
                (1, "list_parts", upload),
                (1, "abort_multipart_upload", upload),
                (4 * bool(chosen), "complete_multipart_upload", upload | {"MultipartUpload": {"Parts": chosen}}),
            ]
        return self.random.choices(requests, [weight for weight, *_ in requests])[0][1:]

    def learn(self, operation: str, arguments: dict[str, Any], answer: dict[str, Any]) -> None:
        place = {name: arguments.get(name) for name in ("Bucket", "Key")}
        if operation == "create_multipart_upload":
            self.open[self.begun] = (place, {})
            self.begun += 1
        elif operation == "upload_part":
            self.open[arguments["UploadId"]][1][arguments["PartNumber"]] = answer["ETag"]
        elif operation in ("abort_multipart_upload", "complete_multipart_upload"):
            del self.open[arguments["UploadId"]]
        elif operation == "delete_bucket":
            # The ring ends the uploads of a deleted bucket, and MinIO keeps them.
            self.open = {number: it for number, it in self.open.items() if it[0]["Bucket"] != place["Bucket"]}
        elif operation == "put_object":
            self.tags[tuple(place.values())] = answer["ETag"]
        elif operation.startswith("delete_object"):
            for row in arguments.get("Delete", {"Objects": [place]})["Objects"]:
                self.tags.pop((place["Bucket"], row["Key"]), None)


def compare(servers: list[Server], seed: int, count: int) -> int:
    """Returns the number of differences."""
    requests, statuses, differences = Requests(seed), collections.Counter(), 0
    for number in range(count):
        operation, arguments = requests.next()
        theirs, ours = (server.answer(operation, arguments) for server in servers)
        statuses[ours[0]] += 1
        # The answer to a HEAD has no body with a code.
        is_known = "bytes 0--1/0" in str(theirs)[:999] and ours in ((416, "InvalidRange"), (416, "416"))
        if theirs != ours and not is_known:
            differences += 1
            shown = {name: value for name, value in arguments.items() if name != "Body"}
            print(f"{number}: {operation} {shown}\n  MinIO {theirs!s:.700}\n  ours  {ours!s:.700}")
        if theirs[0] < 300 and ours[0] < 300:
            requests.learn(operation, arguments, ours[1])
    print(f"seed {seed}: {count} requests, {differences} differences; statuses {dict(sorted(statuses.items()))}")
    return differences


def is_up(s3: Any) -> bool:
    try:
        return code(s3.list_buckets) == "ok"
    except BotoCoreError:
        return False


def main() -> None:
    seed, count = (int(word) for word in sys.argv[2:] + ["1", "3000"][len(sys.argv) - 2 :])
    key, address = ("compare", os.urandom(16).hex()), f"127.0.0.1:{free_port()}"
    own = {"MINIO_ROOT_USER": key[0], "MINIO_ROOT_PASSWORD": key[1], "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with tempfile.TemporaryDirectory() as folder, Ring(Path(sys.argv[1]).resolve(), Path(folder)) as ring:
        line = ["minio", "server", "--quiet", "--address", address, f"{folder}/minio"]
        ring.processes["minio"] = subprocess.Popen(
            line, env=os.environ | own | {"HOME": folder}, stderr=subprocess.DEVNULL
        )
        minio = client(f"http://{address}", key, attempts=1)
        until("MinIO answers", lambda: is_up(minio))
        sys.exit(compare([Server(minio), Server(ring.s3)], seed, count) > 0)


if __name__ == "__main__":
    main()
