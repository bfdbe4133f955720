"""Archives of what cluster level 3 has added: stored messages, access keys, and the labels and uploads of S3."""

import hashlib
import hmac
import http.client
import json
import re
import shutil
import time

import cloud
import documents
from cloud import SECRET
from machines import orders
from programs import DEADLINE, TOKEN, NotYet, until
from recording import Recording, without

# Orders for `tests/it/promises/mail_user.rs`. They leave a message in each place where one can be stored.
DELIVER_WAIT_AND_PARK = """
    send parking@done a #1; show parking@done until [a];
    close @waits; send @waits a #2; send @waits b #3;
    close parking@parked; send parking@parked a #4; parked parking@parked until [from sender]"""
KEEP_AT_SENDER = "send parking@done b #5; send parking@done c #6"
ASK_MAIL = """
    show parking@done until [a b c];
    show @waits -> []; open @waits; show @waits until [a b];
    parked parking@parked -> [from sender]; open parking@parked; retry parking@parked; show parking@parked until [a]"""
ASK_MAIL_AGAIN = (
    "show parking@done -> [a b c]; show @waits -> [a b]; show parking@parked -> [a]; parked parking@parked -> []"
)


def stored_messages(case: Recording) -> None:
    with case.library_user("mail", case.kill) as obey:
        obey(orders(DELIVER_WAIT_AND_PARK, 1))
    with case.library_user("mail", case.kill, WITHOUT_PARKING_HOSTS="yes") as obey:
        obey(orders(KEEP_AT_SENDER, 1))
        # A snapshot holds the commands of a machine instead of its state, until the replicas have compared it.
        time.sleep(10 if case.snapshot else 0)
        while case.snapshot and not case.has_snapshots():
            obey(["pad"])
            time.sleep(0.2)
    case.freeze()
    with case.library_user("mail") as obey:
        obey([*orders(ASK_MAIL, 1), "upgrade"])
    with case.library_user("mail") as obey:
        obey(orders(ASK_MAIL_AGAIN, 1))


class S3:
    """Signs requests with the access key `s3`."""

    def __init__(self, address: str, secret: str) -> None:
        self.address, self.secret = address, secret

    def send(self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None) -> str:
        """`target` must be encoded already, with its parameters in alphabetical order."""
        path, _, query = target.partition("?")
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        own = {"host": self.address, "x-amz-date": now, "x-amz-content-sha256": digest}
        signed = dict(sorted((own | (headers or {})).items()))
        lines, names = "".join(f"{name}:{value}\n" for name, value in signed.items()), ";".join(signed)
        canonical = f"{method}\n{path}\n{query}\n{lines}\n{names}\n{digest}"
        scope, key = f"{now[:8]}/us-east-1/s3/aws4_request", f"AWS4{self.secret}".encode()
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        for part in [*scope.split("/"), text]:
            key = hmac.digest(key, part.encode(), "sha256")
        login = f"AWS4-HMAC-SHA256 Credential=s3/{scope}, SignedHeaders={names}, Signature={key.hex()}"

        def attempt() -> list[str]:
            connection = http.client.HTTPConnection(self.address, timeout=DEADLINE)
            connection.request(method, target, body, signed | {"authorization": login})
            response = connection.getresponse()
            answer = response.read().decode()
            if response.status == 503:
                raise NotYet(answer)
            assert response.status < 300, (target, answer)
            return [answer]

        return until(target, attempt)[0]

    def write_objects(self, bucket: str) -> list[str]:
        """Returns the names of the ring's files."""
        self.send("PUT", f"/{bucket}")
        labels = {"content-type": "text/plain", "cache-control": "max-age=60", "x-amz-meta-owner": "shop"}
        self.send("PUT", f"/{bucket}/labelled.txt", b"123456789", labels | {"x-amz-checksum-crc32": "y/Q5Jg=="})
        self.send("PUT", f"/{bucket}/copy.txt", headers={"x-amz-copy-source": f"/{bucket}/labelled.txt"})
        path = f"/{bucket}/multipart"
        upload = re.findall("<UploadId>(.*?)<", self.send("POST", f"{path}?uploads=", headers=labels))[0]
        self.send("PUT", f"{path}?partNumber=1&uploadId={upload}", b"one part")
        part = f"<Part><PartNumber>1</PartNumber><ETag>{hashlib.md5(b'one part').hexdigest()}</ETag></Part>"
        self.send(
            "POST", f"{path}?uploadId={upload}", f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
        )
        return [f"s3/{bucket}/{key}" for key in ("", "labelled.txt", "copy.txt", "multipart")]


def keys_and_objects(case: Recording, from_backup: bool = False) -> None:
    nodes, names, buckets = case.nodes, [], ["early", "late"] if case.snapshot else ["late"]
    target, front = ["--at", nodes.links[0], *SECRET, "--json"], f"{nodes.host}:29000"
    cloud.found_cloud(case, nodes, people=False)
    gateway = ["ring", "gateway", "--listen", f"{nodes.host}:29001", "--s3-listen", front, "--nodes", nodes.links[0]]
    case.start("gateway", [*gateway, "--token-file", "client.token"])

    def add_key(name: str, *rights: str) -> str:
        case.do("cluster", "keys", "add", name, "--right", *rights, "--out", f"{name}.key", *target)
        return (case.path / f"{name}.key").read_text().strip()

    s3 = S3(front, add_key("s3", "write"))
    for bucket in buckets:
        names += s3.write_objects(bucket)
        add_key(f"{bucket}-reader", "read", "--prefix", f"s3/{bucket}/")
        add_key(f"{bucket}-elsewhere", "write", "--prefix", "elsewhere/", "--collection", "orders")
        add_key(f"{bucket}-removed", "write")
        case.do("cluster", "keys", "remove", f"{bucket}-removed", *target)
        if bucket == "early":
            documents.pad_until_snapshot(case)
    case.end("gateway", kill=False)
    if from_backup:
        case.do("cluster", "backup", "cluster.nwc", *target)
        case.end(kill=False)
        shutil.rmtree(case.path / "n1")
    case.freeze()
    if from_backup:
        case.restore("cluster.nwc")

    # A restore gives each file a new version and a new time.
    keep = without("version", "mtime_ms") if from_backup else without()
    for _ in ("before the upgrade", "after it"):
        case.start_all(nodes.cloud())
        case.command(["cluster", "keys", "list", *target], without())
        for name in names:
            case.text(0, f"AUTH {TOKEN}\nFILE PULL {name}\n")
            case.described(0, f"AUTH {TOKEN}\nFILE JSON {json.dumps({'describe': name})}\n", keep)
        for bucket in buckets:
            stat = ["ring", "stat", f"s3/{bucket}/labelled.txt", "--at", nodes.links[0], "--token-file"]
            for key, status in {"reader": 0, "elsewhere": 1, "removed": 1}.items():
                command = [*stat, f"{bucket}-{key}.key"]
                assert (answer := case.answer(*command))["status"] == status, answer
                case.expect({"run": command}, {"status": status})
        case.upgrade("--at", nodes.links[0], *SECRET)
        case.kill_all()
