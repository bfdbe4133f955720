"""Measures the front beside Garage and SeaweedFS: three nodes each, two synced copies, in alternating rounds.

Usage: peers.py PROGRAM [ROUNDS [SECONDS]]     garage, weed and wrk must be on the PATH; PROGRAM is a release build

Garage syncs data and metadata. SeaweedFS syncs the data; its one filer keeps the names, without a copy or a sync.
"""

import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from rig import MIB, Key, Ring, free_port, run, send, until

CLIENTS = 16
# Small writes go to so many keys, in turn.
KEYS = 2000
SMALL = b"x" * 1024
LARGE = os.urandom(256 * MIB)
SCRIPT = """
local requests, at = {}, 0
function init()
  for line in io.lines("%s") do
    local method, path, rest = line:match("(%%S+) (%%S+) (.*)")
    local headers = {}
    for name, value in rest:gmatch("([^:\\t]+):([^\\t]*)") do headers[name] = value end
    requests[#requests + 1] = wrk.format(method, path, headers, method == "PUT" and string.rep("x", 1024) or nil)
  end
end
function request()
  at = at %% #requests + 1
  return requests[at]
end
"""


@dataclass
class Server:
    url: str
    key: Key

    def headers(self, method: str, path: str) -> dict[str, str]:
        request = AWSRequest(method, self.url + path)
        # Without TLS, only this setting leaves the body unsigned.
        request.context["client_config"] = Config(s3={"payload_signing_enabled": False})
        S3SigV4Auth(Credentials(*self.key), "s3", "us-east-1").add_auth(request)
        return dict(request.headers)

    def ask(self, method: str, path: str, body: bytes = b"") -> int:
        """Returns the length of a successful answer, and otherwise -1."""
        try:
            answer, block, length = send(method, self.url + path, body, self.headers(method, path)), bytearray(MIB), 0
            while read := answer.readinto(block):
                length += read
        except OSError:
            return -1
        return length if answer.status == 200 else -1


def spawn(ring: Ring, *words: str | Path) -> None:
    process = subprocess.Popen(words, cwd=ring.folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    ring.processes[process.pid] = process


def attempt(*words: str | Path, text: str = "") -> str:
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else ""


def start_garage(ring: Ring) -> Server:
    secret, ports, files = os.urandom(32).hex(), [free_port() for _ in range(6)], []
    for node in range(3):
        files.append(ring.folder / f"garage{node}.toml")
        files[node].write_text(f"""
            metadata_dir = "{ring.folder}/garage{node}/meta"
            data_dir = "{ring.folder}/garage{node}/data"
            replication_factor = 2
            metadata_fsync = true
            data_fsync = true
            compression_level = "none"
            rpc_bind_addr = "127.0.0.1:{ports[node]}"
            rpc_public_addr = "127.0.0.1:{ports[node]}"
            rpc_secret = "{secret}"
            [s3_api]
            s3_region = "us-east-1"
            api_bind_addr = "127.0.0.1:{ports[3 + node]}"
            """)
        spawn(ring, "env", "RUST_LOG=warn", "garage", "-c", files[node], "server")
    first = ["garage", "-c", files[0]]
    until("Garage answers", lambda: all(attempt("garage", "-c", file, "status") for file in files))
    for node, file in enumerate(files):
        name = run("garage", "-c", file, "node", "id", "-q").strip()
        if node > 0:
            run(*first, "node", "connect", name)
        run(*first, "layout", "assign", "-z", f"zone{node}", "-c", "10G", name[:16])
    run(*first, "layout", "apply", "--version", "1")
    key = ("GK" + os.urandom(12).hex(), os.urandom(32).hex())
    until("Garage takes a key", lambda: attempt(*first, "key", "import", "--yes", *key))
    run(*first, "key", "allow", "--create-bucket", key[0])
    return Server(f"http://127.0.0.1:{ports[3]}", key)


def start_seaweedfs(ring: Ring) -> Server:
    def start(role: str, *words: str) -> str:
        # Each process also takes the port 10,000 above its own.
        port = until("a low port", lambda: (port := free_port()) < 55_000 and port)
        host = "-ip.bind=127.0.0.1" if role == "s3" else "-ip=127.0.0.1"
        spawn(ring, "weed", role, host, f"-port={port}", *words)
        return f"127.0.0.1:{port}"

    key = ("bench", os.urandom(16).hex())
    for name in ("master", "filer", "volume0", "volume1", "volume2"):
        (ring.folder / name).mkdir()
    master = start("master", "-mdir=master", "-defaultReplication=001", "-volumeSizeLimitMB=1024", "-peers=none")
    for node in range(3):
        start("volume", f"-dir=volume{node}", "-max=20", f"-master={master}")
    filer = start("filer", f"-master={master}", "-defaultStoreDir=filer", "-defaultReplicaPlacement=001")
    order = "fs.configure -locationPrefix=/buckets/ -replication=001 -fsync -apply\n"
    shell = ["weed", "shell", f"-master={master}", f"-filer={filer}"]
    until("SeaweedFS syncs", lambda: re.search(r'"fsync":\s*true', attempt(*shell, text=order)))
    identity = {"name": "bench", "credentials": [{"accessKey": key[0], "secretKey": key[1]}], "actions": ["Admin"]}
    (ring.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    address = start("s3", f"-filer={filer}", "-config=s3.json", "-port.iceberg=0")
    return Server(f"http://{address}", key)


def small(server: Server, method: str, folder: Path, seconds: int) -> float:
    """Returns the successful requests in each second."""
    with (folder / "requests").open("w") as lines:
        for path in (f"/bench/small/{number}" for number in range(KEYS)):
            print(method, path, "\t".join(map(":".join, server.headers(method, path).items())), file=lines)
    (folder / "script.lua").write_text(SCRIPT % (folder / "requests"))
    report = run(
        "wrk", "-t1", f"-c{CLIENTS}", f"-d{seconds}s", "--timeout=30s", "-s", folder / "script.lua", server.url
    )
    assert "Non-2xx" not in report, report
    return float(re.search(r"Requests/sec:\s*(\S+)", report)[1])


def large(server: Server, method: str, key: str = "large") -> float:
    """Returns the MiB in each second."""
    began = time.monotonic()
    length = server.ask(method, f"/bench/{key}", LARGE if method == "PUT" else b"")
    assert length == (0 if method == "PUT" else len(LARGE)), (server.url, method, length)
    return len(LARGE) / MIB / (time.monotonic() - began)


def prepare(server: Server) -> None:
    until("a bucket", lambda: server.ask("PUT", "/bench") >= 0)

    def store(number: int) -> None:
        until(f"a write to {server.url}", lambda: server.ask("PUT", f"/bench/small/{number}", SMALL) >= 0)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(store, range(KEYS)))


def peak_memory(ring: Ring, ours: Server) -> float:
    """Returns the front's peak in MiB, after 16 large writes at once, and as many reads."""
    with ThreadPoolExecutor(CLIENTS) as pool:
        for method in ("PUT", "GET"):
            list(pool.map(lambda _, method=method: large(ours, method), range(CLIENTS)))
    status = Path(f"/proc/{ring.processes[('front',)].pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024


def main() -> None:
    rounds, seconds = (int(word) for word in sys.argv[2:] + ["5", "3"][len(sys.argv) - 2 :])
    with tempfile.TemporaryDirectory() as folder, Ring(Path(sys.argv[1]).resolve(), Path(folder)) as ring:
        ours = Server(ring.url, ring.key)
        servers = {"ours": ours, "Garage": start_garage(ring), "SeaweedFS": start_seaweedfs(ring)}
        works: dict[str, Callable[[Server], float]] = {
            "PUT 1 KiB, /s": lambda server: small(server, "PUT", ring.folder, seconds),
            "GET 1 KiB, /s": lambda server: small(server, "GET", ring.folder, seconds),
            "PUT 256 MiB, MiB/s": lambda server: large(server, "PUT"),
            "GET 256 MiB, MiB/s": lambda server: large(server, "GET"),
        }
        for server in servers.values():
            prepare(server)
        for title, work in works.items():
            rates = {name: [] for name in servers}
            for _ in range(rounds):
                for name, server in servers.items():
                    os.sync()
                    rates[name].append(work(server))
            ratios = [own / max(peers) for own, *peers in zip(*rates.values(), strict=True)]
            medians = ", ".join(f"{name} {statistics.median(all):.0f}" for name, all in rates.items())
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"{title}: {medians}; to the best peer {statistics.median(ratios):.2f} ({spread})", flush=True)
        print(f"peak memory of the front: {peak_memory(ring, ours):.0f} MiB")


if __name__ == "__main__":
    main()
