"""Runs each kind of client with one name for three nodes, whose first node is cut off, and then frozen. At the end, an
image task crosses a thin link.

Usage, as root, with iproute2: failover.py PROGRAM
"""

import os
import signal
import struct
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from follow import run, until
from machines import Machines, ip

HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
SECRET, TOKEN = "--secret-file cluster.secret", "--token-file client.token"
STEGO = (
    '[client]\nname = "test"\nserver_addresses = ["all:7400"]\n'
    "[requests]\ntotal_requests = 1\nmin_delay_ms = 0\nmax_delay_ms = 1\n"
)


def expect(line: str, status: int = 0, part: str = "") -> None:
    done = run(f"nodewright {line}")
    assert done.returncode == status and part in done.stdout, f"{line}: {done.returncode}\n{done.stdout}{done.stderr}"


def is_healthy(host: str) -> bool:
    return run(f"nodewright health --addr {host}:7400 {SECRET}").returncode == 0


def write_image(name: str, side: int) -> None:
    size = 3 * side * side
    Path(name).write_bytes(
        struct.pack("<2sI4xIIiiHH24x", b"BM", 54 + size, 54, 40, side, side, 1, 24) + os.urandom(size)
    )


def start(machines: Machines, host: str) -> subprocess.Popen[bytes]:
    machines.buy(host)
    peers = ",".join(f"{peer}:7400" for peer in HOSTS)
    line = f"ip netns exec {machines.home(host).name} nodewright cloud serve --name n{host[-1]} --dir {host}"
    line += f" --listen {host}:7400 --http {host}:8080 --plain-http --peers {peers} {SECRET} {TOKEN}"
    return subprocess.Popen(line.split(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def use_each_client(name: str) -> None:
    commands = [
        (f"docs create {name} --at all:8080 {TOKEN}", 0, "created"),
        (f"docs list --at all:8080 {TOKEN}", 0, ""),
        (f"ring push small.bmp --at all:7400 {TOKEN}", 0, "stored"),
        (f"stego send -c stego.toml --image small.bmp --give-up-after 60 --out {name} {TOKEN}", 0, "1 succeeded"),
        (f"cluster keys list --at all:7400 {SECRET}", 0, ""),
        (f"limits --at all:7400 {SECRET}", 0, "bytes_max"),
        (f"status --at all:7400 {SECRET}", 1, "Writes go on"),
    ]
    with ThreadPoolExecutor(len(commands)) as pool:
        list(pool.map(lambda command: expect(*command), commands))
    print(f"{len(commands)} commands have passed a node that is {name}", flush=True)


def story(machines: Machines, first: subprocess.Popen[bytes]) -> None:
    def route(verb: str) -> None:
        for other in HOSTS[1:]:
            ip(f"-n {machines.home(HOSTS[0]).name} route {verb} blackhole {other}")

    until("the cloud runs", lambda: all(map(is_healthy, HOSTS)))
    assert run("getent ahostsv4 all").stdout.split()[0] == HOSTS[0], "the faulty node must come first"
    expect(f"ring push small.bmp --at all:7400 {TOKEN}")
    route("add")
    until("the cut shows", lambda: "have stopped" in run(f"nodewright status --at {HOSTS[0]}:7400 {SECRET}").stdout)
    until("the others have a leader", lambda: all(map(is_healthy, HOSTS[1:])))
    use_each_client("cut-off")
    route("delete")
    until("the first node is back", lambda: is_healthy(HOSTS[0]))
    first.send_signal(signal.SIGSTOP)
    until("the pause shows", lambda: "go on" in run(f"nodewright status --at {HOSTS[1]}:7400 {SECRET}").stdout)
    use_each_client("frozen")
    first.send_signal(signal.SIGCONT)

    # The upload alone takes longer than the default timeouts of client and server.
    for port in range(1, len(HOSTS) + 1):
        assert run(f"tc qdisc add dev port{port} root tbf rate 4800kbit burst 64k latency 50ms").returncode == 0
    write_image("large.bmp", 2600)
    expect(f"stego send -c stego.toml --image large.bmp --give-up-after 100 --out thin {TOKEN}", 0, "1 succeeded")
    print("an image of 20 MB has crossed a link of 600 kB/s")


def main() -> None:
    program = Path(sys.argv[1]).resolve()
    if sys.argv[2:] != ["inside"]:
        # In these namespaces, no packet leaves the test, and the machine keeps its own hosts file.
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, __file__, str(program), "inside"])
    # A time limit must end the nodes, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.umask(0o077)
        machines = Machines(Path(folder), program)
        Path("hosts").write_text("".join(f"{host} all\n" for host in HOSTS))
        subprocess.run(["mount", "--bind", "hosts", "/etc/hosts"], check=True)
        os.environ["RESOLV_MULTI"] = "on"
        Path("client.token").write_text(os.urandom(16).hex())
        Path("stego.toml").write_text(STEGO)
        write_image("small.bmp", 64)
        expect("keygen --secret cluster.secret")
        nodes = [start(machines, host) for host in HOSTS]
        try:
            story(machines, nodes[0])
        finally:
            for node in nodes:
                node.kill()
                node.wait()
            machines.destroy_all()


if __name__ == "__main__":
    main()
