"""Checks that scripts which were written against a release still work. Needs today's debug build.

Usage: surface.py           compares today's commands, flags, settings, routes and JSON keys with tests/golden/surface
       surface.py COMMIT    stores those of a release
"""

import functools
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cloud
import listing
import releases
from cloud import PEOPLE, SECRET, Addresses, own_host
from programs import TOKEN, Folder, exchange, picture, request, until

ADVICE = "Scripts of users depend on these names."
# `--json` is added to each command. In the forms of PICTURES, @ stands for a picture and # for a person.
DOCS = """create c; index c n --fields n; add c {"_id":"a","n":1} {"_id":"b"} --key 0123456789abcdef0123456789abcdef;
    outcome 0123456789abcdef0123456789abcdef; get c a; find c; count c; distinct c n; group c --by n; explain c {"n":1};
    patch c a {"m":1}; find-and-update c {} {"m":2}; list; status; members; backup c.backup; find-and-delete c {"n":1};
    delete c b; get c missing; drop c; restore c.backup; import c table.csv"""
RING = """push cover.png; list; stat cover.png; explain cover.png; pull cover.png --output pulled.png; status; topology;
    scrub; heal; rm cover.png; undo cover.png; push -r tree; push -r tree --skip-stored; list --by-folder;
    pull -r tree/ --output pulled"""
PEER = """alpha publish cover.png; beta list; beta request cover.png; alpha inbox; alpha grant cover.png beta --views 2;
    alpha change cover.png beta --save;
    beta view cover.png --out seen.png; alpha change cover.png beta --views 3; alpha list; alpha people;
    alpha code beta; alpha status; alpha invite; alpha add-device; alpha page; alpha publish other.png;
    beta request other.png; alpha deny --all; beta request other.png; alpha grant --all"""
CLUSTER = """upgrade; limits; limits --set documents.bytes_max=1GiB; cluster members; cluster backup all.nwc;
    cluster remove missing"""
STOPPED = """cluster restore all.nwc --dry-run; cluster restore all.nwc --dir restored --name n1;
    cluster recover --dir n1 --dry-run; cluster recover --dir n1"""
OTHERS = """stego capacity cover.png; stego embed cover.png --text hi --out hidden.png; stego extract hidden.png;
    stego report hidden.png; keygen --secret other.secret; mesh --nodes 2 --for 1s --rate 5 --dir run --trace run.trace;
    verdict run; check run.trace; plan --config node.toml"""
PAGES = """GET /; GET /cluster.json; GET /history.json; GET /copies.json; GET /copies; GET /metrics; POST /login;
    HEAD /; HEAD /metrics"""
PICTURES = """GET /; GET /pictures.json; POST /pictures/ask picture=@&views=1; POST /pictures/take-back picture=@;
    POST /pictures/grant picture=@&person=#&views=1&version=0; POST /pictures/deny picture=@&person=#;
    POST /pictures/change picture=@&person=#&views=1&version=1; POST /pictures/revoke picture=@&person=#;
    POST /pictures/withdraw picture=@; GET /pictures/answer; POST /pictures/grant-all request=@.#.1.0;
    POST /pictures/deny-all request=@.#.1.0"""
GATEWAY = """PUT /files/a; POST /files/a; GET /files/a; HEAD /files/a; GET /file/pull/a; GET /files; GET /netmap;
    GET /health; GET /api/nodes; GET /netmap/get; GET /api/files; GET /file/list; POST /api/upload; POST /file/push;
    POST /network/heal; GET /files?delimiter=/; DELETE /files/a"""
PEER_SETTINGS = """profile name invitation folder copy http listen advertise servers prefetch timeout keep_metadata
    tls_cert tls_key public_url cluster_listen cluster_advertise"""
# The help does not show these flags.
HIDDEN = """node --supervised; peer --supervised; docs serve --supervised; ring serve --supervised;
    ring serve --may-join; ring gateway --supervised; stego serve --supervised; cloud serve --supervised"""
VERBS = {
    "NODE": "PING STATUS HEAL REBUILD NEXT DRAIN FORGET WHATIF REBALANCE",
    "NETMAP": "GET GET-ALL DISCOVER",
    "TOPOLOGY": "WALK",
    "FILE": "LIST LIST-DIR PUSH PUSH-IF GET PULL STAT MANIFEST EXPLAIN DELETE UNDO SCRUB GET-CHUNK GET-BACKUP-CHUNK",
}


def split(text: str) -> list[list[str]]:
    return [part.split() for part in text.split(";")]


def keys(name: str, value: Any) -> Iterator[str]:
    """Names each key in `value`. Keys that are data, such as addresses, become `*`."""
    if isinstance(value, list):
        for it in value:
            yield from keys(name, it)
    elif isinstance(value, dict):
        for key, it in value.items():
            yield (inner := f"{name}.{key if re.fullmatch('[A-Za-z_][A-Za-z_0-9.]*', key) else '*'}")
            yield from keys(inner, it)


def commands(folder: Folder, *words: str) -> Iterator[str]:
    """Reads the help of a command, and of all commands below it."""
    text, name = "\n".join(map(str, folder.run(*words, "-h")["lines"])), " ".join(["nodewright", *words])
    sections = dict(re.findall(r"^([A-Z][\w ]*):\n((?:  .*\n?|\n(?=  ))*)", text, re.MULTILINE))
    yield f"command {name}"
    for number, argument in enumerate(re.findall(r"^  ([<\[])", sections.get("Arguments", ""), re.MULTILINE), 1):
        yield from [f"argument {name} {number}"] + [f"argument {name} {number} is optional"] * (argument == "[")
    required = re.findall(r"--[\w-]+", re.sub(r"\[.*?\]", "", re.findall(r"^Usage: .*", text, re.MULTILINE)[0]))
    yield f"command {name} requires only [{' '.join(sorted(required))}]"
    for option in re.split(r"\n(?= {2,6}-)", "\n".join(it for title, it in sections.items() if "Example" not in title)):
        if not (head := re.match(r" +(?:(-\w), )?(--[\w-]+)( ?\[?=?<)?", option)):
            continue
        aliases = re.findall(r"-[\w-]+", "".join(re.findall(r"\[alias(?:es)?: (.*?)\]", option)))
        for flag in filter(None, [head[1], head[2], *aliases]):
            yield f"flag {name} {flag}{' VALUE' if head[3] else ''}"
        yield from (f"flag {name} {head[2]} reads {it}" for it in re.findall(r"\[env: (\w+)", option))
        for values in re.findall(r"\[possible values: (.*?)\]", option):
            yield from (f"flag {name} {head[2]} takes {it}" for it in values.split(", "))
    for command in re.findall(r"^  ([a-z][\w-]*)", sections.get("Commands", ""), re.MULTILINE):
        yield from commands(folder, *words, command) if command != "help" else ()


def hidden_flags(folder: Folder) -> Iterator[str]:
    for command in split(HIDDEN):
        if f"unexpected argument '{command[-1]}'" not in folder.run(*command, "--help")["errors"]:
            yield f"flag nodewright {' '.join(command)} is accepted"


def settings(folder: Folder) -> Iterator[str]:
    table = ""
    for line in map(str, folder.run("config", "--example")["lines"]):
        if found := re.fullmatch(r"#?\[(\w+)\]", line):
            table = f"{found[1]}."
        elif found := re.match(r"#?(\w+) = ", line):
            yield f"setting {table}{found[1]}"
            yield from (f"setting {table}{found[1]}.{it}" for it in re.findall(r"[{,] (\w+) =", line))
    for key in PEER_SETTINGS.split():
        (folder.path / "peer.toml").write_text(f"{key} = 1")
        if "unknown key" not in folder.run("peer", "--config", "peer.toml", "status")["errors"]:
            yield f"setting of a peer: {key}"


def description(api: Any) -> Iterator[str]:
    """Reads the routes and the schemas of the document store. Generated clients depend on their names."""
    for path, methods in api["paths"].items():
        for method, route in methods.items():
            yield (name := f"route {method.upper()} {path}") + f" is {route['operationId']}"
            yield from (f"{name} takes {it.get('name') or it['$ref']}" for it in route.get("parameters", []))
            yield from (f"{name} answers {status}" for status in route["responses"])
    for name, schema in api["components"]["schemas"].items():
        yield from (it for it in keys(f"schema {name}", schema) if it.split(".")[-2] == "properties")
        yield f"schema {name}"


def routes(name: str, address: str, requests: str) -> Iterator[str]:
    for method, path, *form in split(requests):
        body = "".join(form).encode() if method in ("PUT", "POST") else None
        answer = until(path, functools.partial(request, address, method, path, body))
        yield f"route of {name}: {method} {path} answers {answer['status']}"
        yield from keys(f"json of {name}: {method} {path} ", answer["body"])
        if path == "/metrics":
            yield from (f"metric {it}" for it in re.findall(r"^# TYPE (.*)", answer["body"], re.MULTILINE))


def output(folder: Folder, command: list[str], *more: str) -> Iterator[str]:
    answer, name = folder.answer(*command, *more, "--json"), " ".join(command)
    yield f"status of {name}: {answer['status']}"
    yield from keys(f"json of {name}: ", answer["lines"])


def answers(folder: Folder) -> Iterator[str]:
    """Uses each service of a cloud."""
    nodes, token = Addresses(own_host(), 2), ["--token-file", "client.token"]
    link, http, gateway, page = nodes.links[0], nodes.https[0], f"{nodes.host}:29001", f"{nodes.host}:29002"
    (folder.path / "cover.png").write_bytes(picture(1, 64))
    (folder.path / "other.png").write_bytes(picture(2))
    (folder.path / "tree").mkdir()
    for name, text in {"tree/leaf": "a", "table.csv": "_id,n\nrow,2\n", "node.toml": 'name = "a"'}.items():
        (folder.path / name).write_text(text)
    cloud.found_cloud(folder, nodes)
    folder.end("alpha", kill=False)
    (folder.path / "alpha/pages.token").write_text(TOKEN)
    folder.start("alpha", [*PEOPLE["alpha"], "--http", page])
    folder.start("gateway", ["ring", "gateway", "--listen", gateway, "--nodes", link, *token])
    yield from description(until("the description", lambda: request(http, "GET", "/v1/openapi.json"))["body"])
    for command in split(DOCS):
        yield from output(folder, ["docs", *command], "--at", http, *token)
    for command in split(RING):
        yield from output(folder, ["ring", *command], "--at", link, *token)
    for person, *command in split(PEER):
        yield from output(folder, [*PEOPLE[person], *command])
    for command in split(OTHERS):
        yield from output(folder, command)
    yield from output(folder, ["status"], "--at", link, *SECRET)
    yield from output(folder, ["health"], "--addr", link, *SECRET)
    yield from output(folder, ["health", "--alive"], "--addr", link, *SECRET)
    yield from routes("a node", http, PAGES)
    yield from routes("the gateway", gateway, GATEWAY)
    grant = cloud.peer(folder, "alpha", "list")["grants"][0]
    yield from routes("a peer", page, PICTURES.replace("@", grant["picture"]).replace("#", grant["viewer"]))
    for noun, verbs in VERBS.items():
        for verb in verbs.split():
            # A known verb complains about its argument, and has no effect.
            if "unknown" not in exchange(link, f"AUTH {TOKEN}\n{noun} {verb} ../\n").replace("unknown node", ""):
                yield f"verb {noun} {verb}"
    yield from output(folder, [*PEOPLE["alpha"], "hand-over", "beta"])
    yield from operation(folder, nodes)


def operation(folder: Folder, nodes: Addresses) -> Iterator[str]:
    """Changes the members of the cloud, and ends it."""
    folder.end("gateway", *PEOPLE, kill=True)
    target = ["--at", nodes.links[0], *SECRET]
    for command in split(CLUSTER):
        yield from output(folder, command, *target)
    joiner = Addresses(nodes.host, 3).cloud()["n3"]
    at = joiner.index("--peers")
    folder.start("n3", [*joiner[:at], "--join", nodes.links[0], *joiner[at + 2 :]])
    yield from output(folder, ["cluster", "add", "n3"], *target)
    folder.end("n3", kill=False)
    yield from output(folder, ["cluster", "remove", "n3", "--force"], *target)
    folder.end(kill=True)
    for command in split(STOPPED):
        yield from output(folder, command)


def with_looser_commands(today: set[str], released: set[str]) -> set[str]:
    """Adds each released line "requires only" that holds because the command now requires fewer flags."""

    def required(lines: set[str]) -> list[tuple[str, str, set[str]]]:
        found = (re.fullmatch(r"(.*) requires only \[(.*)\]", line) for line in lines)
        return [(it[0], it[1], set(it[2].split())) for it in found if it]

    now = {command: flags for _, command, flags in required(today)}
    return today | {line for line, command, flags in required(released) if command in now and now[command] <= flags}


def surface(program: Path) -> set[str]:
    with tempfile.TemporaryDirectory() as path, Folder(Path(path), program) as folder:
        return {*commands(folder), *hidden_flags(folder), *settings(folder), *answers(folder)}


if __name__ == "__main__":
    # Some keys depend on the moment. So a stored line was in each of three runs, and must be in one of three.
    if commits := sys.argv[1:]:
        runs = [surface(releases.program(commits[0])) for _ in range(3)]
        listing.store(releases.GOLDEN / f"surface/{commits[0]}.txt", set.intersection(*runs))
    else:
        folder, today = releases.GOLDEN / "surface", surface(releases.TODAY)
        today = with_looser_commands(today, listing.released(folder))
        for _ in range(2):
            if not listing.released(folder) <= today:
                today |= surface(releases.TODAY)
        listing.check(folder, today, ADVICE)
