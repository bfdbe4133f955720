"""Machines as network namespaces on one bridge, and stand-ins for `ssh`, `scp` and `systemctl` that reach them.

The test makes every namespace itself. Run as a script, this file is the stand-in that its first argument names.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

STAND_INS = ("ssh", "scp", "systemctl")


def ip(line: str) -> None:
    subprocess.run(["ip", *line.split()], check=True)


def is_running(home: Path) -> bool:
    try:
        return Path(f"/proc/{(home / 'pid').read_text()}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def stop(home: Path, how: signal.Signals = signal.SIGTERM) -> None:
    """Ends the service of a machine, and waits for that."""
    if is_running(home):
        os.kill(int((home / "pid").read_text()), how)
    while is_running(home):
        time.sleep(0.05)


class Machines:
    """The machines below `root`. This process must be in a network namespace of its own, which gets the bridge."""

    def __init__(self, root: Path, program: Path) -> None:
        self.root = root
        self.count = 0
        for folder in ("bin", "at", "homes"):
            (root / folder).mkdir()
        (root / "bin/nodewright").symlink_to(program)
        for name in STAND_INS:
            (root / "bin" / name).write_text(
                f'#!/bin/sh\nexec {sys.executable} {Path(__file__).resolve()} {name} "$@"\n'
            )
            (root / "bin" / name).chmod(0o755)
        os.environ.update(PATH=f"{root}/bin:{os.environ['PATH']}", MACHINES=str(root))
        for line in ("link set lo up", "link add hub type bridge", "addr add 10.0.0.254/16 dev hub", "link set hub up"):
            ip(line)

    def home(self, address: str) -> Path:
        return (self.root / "at" / address).resolve()

    def buy(self, address: str) -> None:
        """Adds an empty machine."""
        self.count += 1
        name = f"nodewright-{os.getpid()}-{self.count}"
        (self.root / "homes" / name).mkdir()
        (self.root / "at" / address).symlink_to(self.root / "homes" / name)
        ip(f"netns add {name}")
        ip(f"link add port{self.count} master hub up type veth peer name eth0 netns {name}")
        for line in ("link set lo up", f"addr add {address}/16 dev eth0", "link set eth0 up"):
            ip(f"-n {name} {line}")

    def move(self, address: str, new: str) -> None:
        for line in ("addr flush dev eth0", f"addr add {new}/16 dev eth0"):
            ip(f"-n {self.home(address).name} {line}")
        (self.root / "at" / address).rename(self.root / "at" / new)

    def destroy(self, address: str) -> None:
        """Cuts the cable first, so that no peer gets a farewell."""
        home = self.home(address)
        ip(f"-n {home.name} link set eth0 down")
        stop(home, signal.SIGKILL)
        ip(f"netns delete {home.name}")
        (self.root / "at" / address).unlink()

    def destroy_all(self) -> None:
        for link in list((self.root / "at").iterdir()):
            self.destroy(link.name)


def ssh(address: str, *words: str) -> None:
    home = Path(os.environ["MACHINES"], "at", address).resolve(strict=True)
    os.chdir(home)
    clean = {"HOME": str(home), "PATH": os.environ["PATH"]}
    os.execvpe("ip", ["ip", "netns", "exec", home.name, "sh", "-c", " ".join(words)], clean)


def scp(*words: str) -> None:
    address, _, name = words[-1].partition(":")
    for file in words[:-1]:
        shutil.copy(file, Path(os.environ["MACHINES"], "at", address).resolve(strict=True) / name)


def systemctl(_user: str, verb: str, _unit: str) -> None:
    """Reads the unit, and runs its command. It restarts nothing, so a node that ends fails the test."""
    home = Path.home()
    lines = (home / "nodewright.service").read_text().replace("%h", str(home)).splitlines()
    unit = dict(line.split("=", 1) for line in lines if "=" in line)
    if verb in ("stop", "restart"):
        stop(home)
    if verb == "restart":
        variables = dict(line.split("=", 1) for line in Path(unit["EnvironmentFile"]).read_text().splitlines())
        command = shlex.split(unit["ExecStart"].removeprefix("/usr/local/bin/"))
        with (home / "log").open("a") as log:
            process = subprocess.Popen(
                command,
                cwd=unit["WorkingDirectory"],
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        (home / "pid").write_text(str(process.pid))


if __name__ == "__main__":
    {"ssh": ssh, "scp": scp, "systemctl": systemctl}[sys.argv[1]](*sys.argv[2:])
