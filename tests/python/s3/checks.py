"""Checks the guarantees of the S3 front on real processes, with boto3.

Usage: checks.py PROGRAM [CHECK..]
"""

import base64
import contextlib
import hashlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from rig import MIB, Ring, client, code, send, signed, until

ODD_KEYS = ["a b+c", "ä/\U0001f40d", "/lead", "x//y", "dir/", "%2F?#&=", "<&>\"'", " pad ", "not known whether", "~*"]


def read(s3: Any, bucket: str, key: str, **more: Any) -> bytes:
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def keys_of(s3: Any, bucket: str) -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 3})
    return [row["Key"] for page in pages for row in page.get("Contents", [])]


def in_parts(s3: Any, place: dict[str, str], parts: list[bytes], **more: Any) -> dict[str, Any]:
    """Uploads the parts, the last one first. Returns the arguments of the completion."""
    upload = place | {"UploadId": s3.create_multipart_upload(**place, **more)["UploadId"]}
    summed = {name: value for name, value in more.items() if name == "ChecksumAlgorithm"}
    rows = []
    for number, body in reversed(list(enumerate(parts, 1))):
        stored = s3.upload_part(**upload, PartNumber=number, Body=body, **summed)
        sums = {name: stored[name] for name in ("ETag", "ChecksumCRC32", "ChecksumSHA256") if name in stored}
        rows.insert(0, {"PartNumber": number} | sums)
    return upload | {"MultipartUpload": {"Parts": rows}}


def check_objects(ring: Ring) -> None:
    for s3 in (ring.s3, client(ring.tls_url, ring.key, ring.certificate)):
        assert code(s3.put_object, Bucket="objects", Key="a", Body=b"x") == "NoSuchBucket"
        s3.create_bucket(Bucket="objects")
        for key in ODD_KEYS:
            stored = s3.put_object(Bucket="objects", Key=key, Body=key.encode())
            assert stored["ETag"] == f'"{hashlib.md5(key.encode()).hexdigest()}"'
            assert read(s3, "objects", key) == key.encode()
        assert keys_of(s3, "objects") == sorted(ODD_KEYS, key=str.encode)
        labels = {"ContentType": "text/css", "CacheControl": "max-age=9", "Metadata": {"mtime": "1.5", "a": "b  c"}}
        large = os.urandom(3 * MIB + 1)
        s3.put_object(Bucket="objects", Key="large", Body=large, **labels)
        s3.copy_object(Bucket="objects", Key="copy", CopySource="objects/large")
        for key in ("large", "copy"):
            assert labels.items() <= s3.head_object(Bucket="objects", Key=key).items()
            assert read(s3, "objects", key) == large
        for text, part in {"5-9": large[5:10], f"{MIB}-": large[MIB:], "-7": large[-7:]}.items():
            assert read(s3, "objects", "large", Range=f"bytes={text}") == part
        itself = {"Bucket": "objects", "Key": "copy", "CopySource": "objects/copy"}
        s3.copy_object(**itself, MetadataDirective="REPLACE", Metadata={"new": "1"})
        head = s3.head_object(Bucket="objects", Key="copy")
        assert (head["Metadata"], head["ETag"]) == ({"new": "1"}, f'"{hashlib.md5(large).hexdigest()}"')
        assert code(s3.delete_bucket, Bucket="objects") == "BucketNotEmpty"
        everything = [{"Key": key} for key in [*keys_of(s3, "objects"), "missing"]]
        assert len(s3.delete_objects(Bucket="objects", Delete={"Objects": everything})["Deleted"]) == len(everything)
        s3.delete_bucket(Bucket="objects")


def check_bad_writes_change_nothing(ring: Ring) -> None:
    ring.s3.create_bucket(Bucket="bad")
    ring.s3.put_object(Bucket="bad", Key="k", Body=b"old")
    url = f"{ring.url}/bad/k"
    for size in (3, 2 * MIB):
        body = os.urandom(size)
        wrong_md5 = base64.b64encode(hashlib.md5(b"other").digest()).decode()
        for header in ({"Content-MD5": wrong_md5}, {"x-amz-checksum-crc32": "AAAAAA=="}):
            assert b"BadDigest" in send("PUT", url, body, signed("PUT", url, ring.key, body, header)).read()
        headers = signed("PUT", url, ring.key, body)
        assert b"Mismatch" in send("PUT", url, body[:-1] + bytes([body[-1] ^ 1]), headers).read()
        host, port = ring.url.removeprefix("http://").split(":")
        with socket.create_connection((host, int(port))) as cut:
            lines = headers | {"Host": f"{host}:{port}", "Content-Length": size}
            head = "PUT /bad/k HTTP/1.1\r\n" + "".join(f"{name}: {value}\r\n" for name, value in lines.items())
            cut.sendall(f"{head}\r\n".encode() + body[:-1])
            cut.shutdown(socket.SHUT_WR)
            with contextlib.suppress(ConnectionResetError):  # a write whose client has closed gets no answer
                assert not cut.recv(100).startswith(b"HTTP/1.1 200")
    for method, query in (("PUT", "?acl"), ("PUT", "?tagging"), ("DELETE", "?tagging"), ("DELETE", "?versionId=3")):
        assert send(method, url + query, b"", signed(method, url + query, ring.key)).status == 501
    refused = ring.s3.delete_objects(Bucket="bad", Delete={"Objects": [{"Key": "../bad/k"}, {"Key": "k", "ETag": "x"}]})
    assert [error["Code"] for error in refused["Errors"]] == ["InvalidArgument", "PreconditionFailed"]
    overlong = {"Objects": [{"Key": "k"}, {"Key": "k" * 2000}]}
    assert code(ring.s3.delete_objects, Bucket="bad", Delete=overlong) == "KeyTooLongError"
    assert read(ring.s3, "bad", "k") == b"old"
    for name, status in (("site.localhost", 404), ("site.example.com", 400)):
        hosted = signed("DELETE", url, ring.key, headers={"Host": name})
        assert send("DELETE", url, b"", hosted).status == status and read(ring.s3, "bad", "k") == b"old"
    # Common clients send these, and they ask for nothing unusual.
    copy = {"x-amz-copy-source": "bad/k", "x-amz-object-annotation-directive": "EXCLUDE"}
    for more in (copy, {"x-amz-metadata-directive": "REPLACE"}, {"x-amz-acl": "bucket-owner-full-control"}):
        assert send("PUT", url + "2", b"", signed("PUT", url + "2", ring.key, headers=more)).status == 200, more


def check_a_bucket_can_stand_in_the_host_name(ring: Ring) -> None:
    address = ring.start_front("--s3-host", "s3.example.com")[1]

    def through(version: str, operation: str, method: str, body: bytes = b"", **place: str) -> bytes:
        named = client("http://s3.example.com", ring.key, s3={"addressing_style": "virtual"}, signature_version=version)
        host, path = named.generate_presigned_url(operation, place).removeprefix("http://").split("/", 1)
        assert host == f"{place['Bucket']}.s3.example.com"
        answer = send(method, f"http://{address}/{path}", body, {"Host": host})
        assert answer.status == 200, answer.read()
        return answer.read()

    through("s3v4", "create_bucket", "PUT", Bucket="hosted")
    for version in ("s3", "s3v4"):
        through(version, "put_object", "PUT", version.encode(), Bucket="hosted", Key="other/a b")
        assert read(ring.s3, "hosted", "other/a b") == version.encode()
        assert b"other" in through(version, "list_objects", "GET", Bucket="hosted")


def check_the_reason_of_an_early_refusal_reaches_the_client(ring: Ring) -> None:
    with Ring(ring.program, ring.folder / "small", size=1, options=("--max-file-size", "1MiB")) as small:
        small.s3.create_bucket(Bucket="small")
        hasty = client(small.url, small.key, attempts=1)
        for size in (2 * MIB, 6 * MIB):
            assert code(hasty.put_object, Bucket="small", Key="k", Body=bytes(size)) == "EntityTooLarge"


def check_a_copy_onto_itself_undoes_no_write(ring: Ring) -> None:
    s3, place = ring.s3, {"Bucket": "itself", "Key": "k"}
    s3.create_bucket(Bucket="itself")
    how = {"CopySource": place, "MetadataDirective": "REPLACE", "ChecksumAlgorithm": "SHA256"}
    for _ in range(3):
        s3.put_object(**place, Body=bytes(4 * MIB))
        with ThreadPoolExecutor(1) as pool:
            copied = pool.submit(s3.copy_object, **place, **how)
            s3.head_object(**place)
            s3.put_object(**place, Body=b"new")
            copied.result()
        assert read(s3, "itself", "k") == b"new"


def check_rights(ring: Ring) -> None:
    for bucket in ("mine", "other"):
        ring.s3.create_bucket(Bucket=bucket)
        ring.s3.put_object(Bucket=bucket, Key="secret", Body=b"secret")
    key = ring.add_key("limited", "write", "s3/mine/own/")
    limited, reader = client(ring.url, key), client(ring.url, ring.add_key("reader", "read"))
    limited.put_object(Bucket="mine", Key="own/a", Body=b"a")
    assert [bucket["Name"] for bucket in limited.list_buckets()["Buckets"]] == ["mine"]
    assert code(limited.get_object, Bucket="mine", Key="own/missing") == "NoSuchKey"
    place = {"Bucket": "other", "Key": "parts"}
    upload = ring.s3.create_multipart_upload(**place)["UploadId"]
    for bucket in ("mine", "other", "missing"):
        for call in (limited.get_object, limited.put_object, limited.delete_object, limited.create_multipart_upload):
            assert code(call, Bucket=bucket, Key="secret") == "AccessDenied", (call, bucket)
        for call in (limited.list_objects_v2, limited.list_multipart_uploads, limited.delete_bucket):
            assert code(call, Bucket=bucket) == "AccessDenied", (call, bucket)
        assert code(limited.copy_object, Bucket="mine", Key="own/b", CopySource=f"{bucket}/secret") == "AccessDenied"
    stolen = {"Bucket": "mine", "Key": "own/a", "UploadId": upload}
    assert code(limited.abort_multipart_upload, **stolen) == "NoSuchUpload"
    assert code(limited.upload_part, **stolen, PartNumber=1, Body=b"x") == "NoSuchUpload"
    assert read(reader, "other", "secret") == b"secret"
    assert code(reader.abort_multipart_upload, **place, UploadId=upload) == "AccessDenied"
    assert code(reader.create_bucket, Bucket="third") == "AccessDenied"
    ring.s3.abort_multipart_upload(**place, UploadId=upload)
    assert ring.say("NODE SIGNING-KEYS 4", ring.add_key("operator", "operate")[1]).startswith("ERR AUTH")
    assert send("GET", f"{ring.url}/mine/secret").status == 403
    assert code(client(ring.url, (key[0], key[1][:-1])).list_buckets) == "SignatureDoesNotMatch"
    urls = []
    for version in ("s3", "s3v4"):
        signer, own = client(ring.url, key, signature_version=version), {"Bucket": "mine", "Key": f"own/{version} +"}
        put = signer.generate_presigned_url("put_object", own)
        assert send("PUT", put, b"", {"x-amz-copy-source": "mine/own/a"}).status == 403
        assert send("PUT", put, b"by link").status == 200
        assert send("GET", signer.generate_presigned_url("get_object", own, ExpiresIn=-5)).status in (400, 403)
        urls.append(signer.generate_presigned_url("get_object", own))
        assert send("GET", urls[-1]).read() == b"by link"
    ring.cluster("keys", "remove", "limited")
    until("the key has ended", lambda: all(send("GET", url).status == 403 for url in urls))


def check_parts(ring: Ring) -> None:
    s3, place = ring.s3, {"Bucket": "parts", "Key": "whole"}
    s3.create_bucket(Bucket="parts")
    parts = [os.urandom(5 * MIB + 1), b"end"]
    completion = in_parts(s3, place, parts, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT", ContentType="a/b")
    assert [row["Key"] for row in s3.list_multipart_uploads(Bucket="parts")["Uploads"]] == ["whole"]
    assert code(s3.complete_multipart_upload, **completion, ChecksumCRC32="AAAAAA==") == "BadDigest"
    assert code(s3.complete_multipart_upload, **completion, IfMatch="x") == "NoSuchKey"
    crc = base64.b64encode(zlib.crc32(b"".join(parts)).to_bytes(4, "big")).decode()
    tag = hashlib.md5(b"".join(hashlib.md5(part).digest() for part in parts)).hexdigest()
    for _ in range(2):
        assert s3.complete_multipart_upload(**completion, ChecksumCRC32=crc)["ETag"] == f'"{tag}-2"'
    assert code(s3.complete_multipart_upload, **completion, ChecksumCRC32="AAAAAA==") == "BadDigest"
    assert s3.head_object(**place)["ContentType"] == "a/b"
    # This command compares the bytes with the root that the completion has computed.
    ring.ring("pull", "s3/parts/whole", "--output", "whole")
    assert (ring.folder / "whole").read_bytes() == b"".join(parts) == read(s3, "parts", "whole")
    short = in_parts(s3, place, [b"a", b"b"])
    assert code(s3.complete_multipart_upload, **short) == "EntityTooSmall"
    s3.upload_part(**place, UploadId=short["UploadId"], PartNumber=2, Body=b"replaced")
    short["MultipartUpload"]["Parts"].pop(0)
    assert code(s3.complete_multipart_upload, **short) == "InvalidPart"
    copied = s3.upload_part_copy(
        **place, UploadId=short["UploadId"], PartNumber=2, CopySource="parts/whole", CopySourceRange="bytes=1-4"
    )
    short["MultipartUpload"]["Parts"] = [{"PartNumber": 2, "ETag": copied["CopyPartResult"]["ETag"]}]
    s3.complete_multipart_upload(**short)
    assert read(s3, "parts", "whole") == parts[0][1:5]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="parts")


def check_one_of_two_completions_wins(ring: Ring) -> None:
    s3, place = ring.s3, {"Bucket": "twice", "Key": "k"}
    s3.create_bucket(Bucket="twice")
    parts = [os.urandom(5 * MIB), b"end"]
    long = in_parts(s3, place, parts)
    short = long | {"MultipartUpload": {"Parts": long["MultipartUpload"]["Parts"][:1]}}
    with ThreadPoolExecutor(2) as pool:
        codes = list(pool.map(lambda it: code(s3.complete_multipart_upload, **it), [short, long]))
    assert sorted(codes) == ["NoSuchUpload", "ok"]
    assert read(s3, "twice", "k") == b"".join(parts[: codes.index("ok") + 1])


def race(ring: Ring, key: str, condition: dict[str, str], kills: bool) -> None:
    """Lets 16 clients write under one condition. Each repeats its request until the answer is certain."""
    s3, start = client(ring.url, ring.key, attempts=1), threading.Barrier(17)

    def write(number: int) -> list[str]:
        start.wait()
        codes = []

        def is_certain() -> bool:
            codes.append(code(s3.put_object, Bucket="race", Key=key, Body=f"{key} {number} {kills}", **condition))
            return codes[-1] in ("ok", "PreconditionFailed")

        until(f"an answer for {number}: {codes}", is_certain)
        return codes

    leader = ring.leader()
    with ThreadPoolExecutor(16) as pool:
        results = pool.map(write, range(16))
        start.wait()
        if kills:
            ring.kill(leader)
        results = list(results)
    winner = int(read(ring.s3, "race", key).split()[1])
    # The winner may have missed its answer, and then gets 412 like the others.
    assert results[winner][-1] == "ok" or "InternalError" in results[winner], results
    assert all(codes[-1] != "ok" for number, codes in enumerate(results) if number != winner), results
    if kills:
        ring.start(leader)


def check_one_conditional_write_wins(ring: Ring) -> None:
    ring.s3.create_bucket(Bucket="race")
    for kills in (False, True):
        race(ring, f"new-{kills}", {"IfNoneMatch": "*"}, kills)
        tag = ring.s3.put_object(Bucket="race", Key="old", Body=b"first")["ETag"]
        race(ring, "old", {"IfMatch": tag}, kills)


def check_a_paused_node_is_passed(ring: Ring) -> None:
    ring.s3.create_bucket(Bucket="paused")
    for number in range(9):
        ring.s3.put_object(Bucket="paused", Key=str(number), Body=b"x")
    ring.processes[2].send_signal(signal.SIGSTOP)
    try:
        # The front itself would wait 75 s for an answer.
        hasty = client(ring.url, ring.key, read_timeout=60, attempts=1)
        for number in range(9):
            until("an answer", lambda key=str(number): code(hasty.head_object, Bucket="paused", Key=key) == "ok")
    finally:
        ring.processes[2].send_signal(signal.SIGCONT)


def check_a_damaged_copy_is_passed(ring: Ring) -> None:
    ring.s3.create_bucket(Bucket="damage")
    for size in (MIB // 2, 4 * MIB):
        body = os.urandom(size)
        for node in range(3):
            before = set(ring.folder.glob("n*/ring/chunks/**/*"))
            ring.s3.put_object(Bucket="damage", Key="k", Body=body)
            for path in set(ring.folder.glob(f"n{node}/ring/chunks/**/*")) - before:
                if path.is_file():
                    with path.open("r+b") as chunk:
                        chunk.write(b"damage")
            assert read(client(ring.url, ring.key, attempts=1), "damage", "k") == body


def check_a_restore_keeps_labels(ring: Ring) -> None:
    def described(s3: Any) -> list[object]:
        heads = [s3.head_object(Bucket="kept", Key=key, ChecksumMode="ENABLED") for key in keys_of(s3, "kept")]
        rows = [{name: head[name] for name in head.keys() - {"ResponseMetadata", "LastModified"}} for head in heads]
        return [rows, [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]]

    for bucket in ("kept", "empty"):
        ring.s3.create_bucket(Bucket=bucket)
    ring.s3.put_object(Bucket="kept", Key="one", Body=b"1", ContentType="a/b", Metadata={"k": "v"})
    place = {"Bucket": "kept", "Key": "parts"}
    ring.s3.complete_multipart_upload(**in_parts(ring.s3, place, [b"2"], ChecksumAlgorithm="SHA256"))
    ring.cluster("backup", "all.nwc")
    restored = Ring(ring.program, ring.folder / "restored", size=1)
    restored.run("cluster", "restore", "../all.nwc", "--dir", "n0", "--name", "n0")
    with restored:
        assert described(client(restored.url, ring.key)) == described(ring.s3)
        assert "ChecksumSHA256" in described(restored.s3)[0][1]


def check_the_gateway_keeps_content_headers(ring: Ring) -> None:
    url, token = f"http://{ring.gateway}/files/s3/web/a.css", (ring.folder / "ring.token").read_text()
    own, kept = {"Authorization": f"Bearer {token}"}, {"Content-Type": "text/css", "Cache-Control": "max-age=60"}
    for body in (b"", b"a{}", iter([bytes(MIB), b"a stream"])):
        for unfit in ({"Content-Disposition": "Latin-1: \xe4"}, {"Expires": "x" * 5000}):
            assert send("PUT", url, b"refused", own | kept | unfit).status == 400
        assert send("PUT", url, body, own | kept).status in (200, 201)
        headers = send("HEAD", url, b"", own).headers
        assert all(headers[name] == value for name, value in (kept | {"Content-Security-Policy": "sandbox"}).items())
        assert send("GET", url, b"", own | {"If-Unmodified-Since": "Fri, 24 May 2013 00:00:00 GMT"}).status == 412
        later = own | {"If-Unmodified-Since": "Fri, 01 Jan 2100 00:00:00 GMT"}
        assert [send("GET", url, b"", later | more).status for more in ({}, {"Range": "bytes=0-"})] == [200, 412]
        head = ring.s3.head_object(Bucket="web", Key="a.css")
        assert head["ResponseMetadata"]["HTTPHeaders"]["last-modified"] == headers["Last-Modified"]
        assert head["ContentType"] == "text/css" and head["ETag"].endswith('-1"')


def check_an_undone_push_counts_as_modified(ring: Ring) -> None:
    place = {"Bucket": "undone", "Key": "k"}

    def push(body: bytes) -> datetime:
        (ring.folder / "pushed").write_bytes(body)
        ring.ring("push", "pushed", "--name", "s3/undone/k")
        return ring.s3.head_object(**place)["LastModified"]

    first = push(b"first")
    until("a later second", lambda: datetime.now(UTC) > first + timedelta(seconds=2))
    second = push(b"second")
    assert second > first and code(ring.s3.get_object, **place, IfModifiedSince=second) == "304"
    ring.ring("undo", "s3/undone/k")
    assert read(ring.s3, "undone", "k", IfModifiedSince=second) == b"first"
    assert code(ring.s3.get_object, **place, IfUnmodifiedSince=second) == "PreconditionFailed"


def check_up_prints_a_key_that_lasts_until_its_removal(ring: Ring) -> None:
    def start(*words: str) -> dict[str, str]:
        line = [ring.program, *words, "--nodes", "1", "--dir", words[0], "--s3", "--s3-port", "0", "--json"]
        ring.processes["up"] = subprocess.Popen(line, cwd=ring.folder, stdout=subprocess.PIPE)
        events = map(json.loads, ring.processes["up"].stdout)
        told = next(event for event in events if event["event"] == "s3")
        client(told["endpoint_url"], (told["access_key_id"], told["secret_access_key"])).list_buckets()
        return told

    def stop() -> None:
        ring.processes["up"].terminate()
        ring.processes.pop("up").communicate()

    secrets = []
    for removes in (False, True, False):
        secrets.append(start("ring", "up", "--base-port", "0", "--no-gateway")["secret_access_key"])
        if removes:
            ring.run("cluster", "keys", "remove", "s3", "--dir", "ring")
        stop()
    assert secrets[0] == secrets[1] != secrets[2]
    start("cloud", "up")
    stop()


def main() -> None:
    checks = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}
    with tempfile.TemporaryDirectory() as folder, Ring(Path(sys.argv[1]).resolve(), Path(folder)) as ring:
        for name in sys.argv[2:] or checks:
            checks[name](ring)
            print(f"ok: {name}", flush=True)


if __name__ == "__main__":
    main()
