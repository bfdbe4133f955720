"""A cloud with two people, alpha and beta."""

import os
from typing import Any

from programs import TOKEN, Folder, picture, until

SECRET = ["--secret-file", "cluster.secret"]
PEOPLE = {name: ["peer", "--profile", name] for name in ("alpha", "beta")}


class Addresses:
    """Nodes on a loopback address of their own. Folders remember addresses, so the ports are fixed."""

    def __init__(self, host: str, count: int) -> None:
        self.host = host
        self.names = [f"n{number}" for number in range(1, count + 1)]
        self.links = [f"{host}:{27001 + at}" for at in range(count)]
        self.https = [f"{host}:{28001 + at}" for at in range(count)]

    def serve(self, service: str, *more: str) -> dict[str, list[str]]:
        """Returns the arguments of each node, by name."""
        peers = ["--peers", ",".join(self.links)] if len(self.links) > 1 else []
        return {
            name: [service, "serve", "--name", name, "--dir", name, "--listen", link, *peers, *more]
            + (["--http", http] if service != "ring" else [])
            for name, link, http in zip(self.names, self.links, self.https, strict=True)
        }

    def cloud(self) -> dict[str, list[str]]:
        return self.serve("cloud", *SECRET, "--token-file", "client.token")


def own_host() -> str:
    """Returns a loopback address that no other process of these scripts uses."""
    return "127.{}.{}.{}".format(*(os.getpid() | 1 << 23).to_bytes(3))


def write_credentials(folder: Folder) -> None:
    """An unpacked archive may have its secret already."""
    if not (folder.path / "cluster.secret").exists():
        folder.do("keygen", "--secret", "cluster.secret")
    (folder.path / "client.token").write_text(TOKEN)
    (folder.path / "client.token").chmod(0o600)


def found_cloud(folder: Folder, nodes: Addresses, people: bool = True) -> None:
    """Starts a new cloud, and the peers of both people unless `people` is false."""
    write_credentials(folder)
    for name, arguments in nodes.cloud().items():
        folder.start(name, arguments)
    circle = ["cloud", "circle", "--json", "--at", ",".join(nodes.links), *SECRET]
    invitation = until("a circle", lambda: (it := folder.run(*circle))["status"] == 0 and it)["lines"][0]["invitation"]
    for name in PEOPLE if people else ():
        join(folder, name, invitation)


def join(folder: Folder, name: str, invitation: str) -> None:
    folder.start(name, [*PEOPLE[name], "--invitation", invitation])
    peer(folder, name, "status")


def peer(folder: Folder, name: str, *command: str) -> Any:
    return folder.do(*PEOPLE[name], "--json", *command)


def share(folder: Folder, title: str, views: int, looks: int, *options: str) -> None:
    """Alpha grants views of a new picture, and beta uses some of them."""
    (folder.path / title).write_bytes(picture(len(title)))
    peer(folder, "alpha", "publish", title, *options)
    until("the copy", lambda: all(it["copy"] != "uploading" for it in peer(folder, "alpha", "list")["pictures"]))
    peer(folder, "alpha", "grant", title, "beta", "--views", str(views), "--save")
    for _ in range(looks):
        look(folder, title)


def look(folder: Folder, title: str) -> Any:
    """Beta uses one view, and must get the picture."""
    seen = folder.path / "seen.png"
    answer = peer(folder, "beta", "view", title, "--out", seen.name)
    assert seen.read_bytes() == (folder.path / title).read_bytes(), f"{title} has changed"
    seen.unlink()
    return answer
