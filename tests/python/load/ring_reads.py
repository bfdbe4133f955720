#!/usr/bin/env python3
"""The ring under download load: three real nodes and a gateway on loopback, S3 clients. About 70 s; only the standard library.

    NW_BIN=PROGRAM python3 ring_reads.py      NW_PORT: the first of ten ports (22400). NW_SCALE: factor for all times (1).

Exits with 1 if the p99 of small reads beside 24 slow downloads is above 5 times that of a quiet ring, or if a node's
peak memory grows by more than the 180 MiB of sizing.md.
"""

import hashlib
import hmac
import http.client
import json
import multiprocessing
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

BIN, PORT = os.path.abspath(os.environ["NW_BIN"]), int(os.environ.get("NW_PORT", "22400"))
SCALE, MIB, BUDGET_MIB = float(os.environ.get("NW_SCALE", "1")), 1 << 20, 180
NODES, S3 = [f"127.0.0.1:{PORT + i}" for i in range(3)], PORT + 8
KEY = None


def connect():
    return http.client.HTTPConnection("127.0.0.1", S3, timeout=60)


def ask(link, method, path, body=None, more=None):
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": f"127.0.0.1:{S3}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": stamp}
    names, scope = ";".join(headers), f"{stamp[:8]}/us-east-1/s3/aws4_request"
    text = "\n".join([method, path, "", *(f"{k}:{v}" for k, v in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    key = b"AWS4" + KEY.encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{hashlib.sha256(text.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential=load/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    link.request(method, path, body, {**headers, **(more or {})})
    return link.getresponse()


def call(link, *request, **more):
    answer = ask(link, *request, **more)
    body = answer.read()
    assert answer.status in (200, 206), (answer.status, body[:300])
    return body


def until(action, seconds=60):
    end = time.time() + seconds
    while True:
        try:
            return action()
        except (OSError, AssertionError, subprocess.CalledProcessError):
            if time.time() > end:
                raise
            time.sleep(0.3)


def viewers(count, pause, done, received, failed):
    """Downloads the film again and again: 100 kB after each pause."""

    def view():
        while not done.is_set():
            link = connect()
            try:
                answer = ask(link, "GET", "/lab/film")
                assert answer.status == 200
                while not done.is_set() and (piece := answer.read(100_000)):
                    with received.get_lock():
                        received.value += len(piece)
                    time.sleep(pause)
                assert done.is_set() or not answer.length
            except (OSError, AssertionError, http.client.HTTPException):
                with failed.get_lock():
                    failed.value += 1
                time.sleep(0.5)
            link.close()

    for _ in range(count):
        threading.Thread(target=view, daemon=True).start()
        time.sleep(pause / count)
    done.wait()


def beside(count, pause, work):
    """Runs `work` beside the viewers, which have a process of their own."""
    fork = multiprocessing.get_context("fork")
    done, received, failed = fork.Event(), fork.Value("q"), fork.Value("q")
    process, began = fork.Process(target=viewers, args=(count, pause, done, received, failed)), time.time()
    process.start()
    try:
        result = work()
    finally:
        done.set()
        process.join()
    print(
        f"  {count} downloads: {received.value / (time.time() - began) / 1e6:.1f} MB/s together, {failed.value} refused or broken"
    )
    return result


def small_reads(seconds):
    """Returns the p99 in ms of objects of 1 KiB, and of ranges of 4 KiB."""
    link, times, end = connect(), ([], []), time.time() + seconds * SCALE
    while time.time() < end:
        number = len(times[0]) + len(times[1])
        is_range, offset, began = number % 5 == 4, number * 777_777 % (40 * MIB), time.perf_counter()
        if is_range:
            assert len(call(link, "GET", "/lab/film", more={"range": f"bytes={offset}-{offset + 4095}"})) == 4096
        else:
            assert len(call(link, "GET", f"/lab/small{number % 29}")) == 1024
        times[is_range].append((time.perf_counter() - began) * 1000)
        time.sleep(0.002)
    for name, all in zip(("1 KiB", "ranges"), times):
        all.sort()
        print(
            f"  {name}: {len(all)} reads, median {all[len(all) // 2]:.2f} ms, p99 {all[len(all) * 99 // 100]:.2f} ms, longest {all[-1]:.1f} ms"
        )
    return [all[len(all) * 99 // 100] for all in times]


def peaks():
    lines = (
        next(it for it in Path(f"/proc/{node.pid}/status").read_text().splitlines() if it.startswith("VmHWM"))
        for node in running[:3]
    )
    return [int(line.split()[1]) >> 10 for line in lines]


def pause_each_node():
    time.sleep(4 * SCALE)
    for node in running[:3]:
        node.send_signal(signal.SIGSTOP)
        time.sleep(4 * SCALE)
        node.send_signal(signal.SIGCONT)
        time.sleep(4 * SCALE)


folder, running = tempfile.mkdtemp(prefix="load-ring-"), []
os.chdir(folder)
try:
    run = lambda *line: subprocess.run([BIN, *line], check=True, capture_output=True).stdout
    spawn = lambda *line: running.append(
        subprocess.Popen(
            [BIN, "ring", *line, "--token-file", "token"], stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT
        )
    )
    run("keygen", "--secret", "secret", "--token", "token")
    for number, address in enumerate(NODES):
        spawn(
            "serve", "--dir", f"n{number}", "--listen", address, "--peers", ",".join(NODES), "--secret-file", "secret"
        )
    for address in NODES:
        until(lambda address=address: run("ring", "list", "--at", address, "--token-file", "token"))
    spawn("gateway", "--listen", f"127.0.0.1:{PORT + 9}", "--s3-listen", f"127.0.0.1:{S3}", "--nodes", ",".join(NODES))
    KEY = json.loads(
        until(
            lambda: run(
                "cluster",
                "keys",
                "add",
                "load",
                "--right",
                "write",
                "--at",
                ",".join(NODES),
                "--secret-file",
                "secret",
                "--json",
            )
        )
    )["key"]
    until(lambda: call(connect(), "PUT", "/lab"))
    idle, link = peaks(), connect()
    call(link, "PUT", "/lab/film", os.urandom(48 * MIB))
    for number in range(29):
        call(link, "PUT", f"/lab/small{number}", bytes(1024))
    print("a quiet ring")
    quiet = small_reads(8)
    print("beside 24 downloads of 1 MB/s")
    loaded = beside(24, 0.1, lambda: time.sleep(4 * SCALE) or small_reads(12))
    ratios = [after / before for before, after in zip(quiet, loaded)]
    print(
        f"  p99 against the quiet ring: {ratios[0]:.1f} for 1 KiB, {ratios[1]:.1f} for ranges (wanted: at most 5); peaks {peaks()} MiB"
    )
    print("140 fast downloads, while each node pauses once")
    beside(140, 0.01, pause_each_node)
    growth = max(after - before for before, after in zip(idle, peaks()))
    print(f"  peaks {peaks()} MiB, idle {idle} MiB: at most {growth} MiB more (wanted: at most {BUDGET_MIB})")
    sys.exit(int(max(ratios) > 5 or growth > BUDGET_MIB))
finally:
    for process in running:
        process.kill()
        process.wait()
    os.chdir("/")
    shutil.rmtree(folder)
