"""Checks that programs which were written against a release still compile.

Usage: public_api.py                  compares today's API with tests/golden/api; a warning of rustdoc is an error
       public_api.py --tree FOLDER    does the same for the sources in FOLDER, such as an unpacked package
       public_api.py COMMIT           stores the part of a release's API that its manual shows

Each line is a fact that a program may rely on. The lines come from rustdoc's JSON, whose format is not stable: a new
compiler may need changes here, but the lines must stay the same.
"""

import argparse
import json
import re
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import listing
import releases
from releases import GOLDEN, ROOT, TARGET

ADVICE = """Users may match an exhaustive enum completely, and build a struct whose fields are all public. So add a new
type or method."""
UNSTABLE_TRAITS = ("Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone")


def variant(value: Any) -> tuple[str, Any]:
    """Splits an enum of rustdoc into its name and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def joined(parts: Iterable[str], form: str = "{}", separator: str = ", ") -> str:
    text = separator.join(parts)
    return form.format(text) if text else ""


class Api:
    def __init__(self, crate: dict[str, Any]) -> None:
        self.crate = crate

    def items(self, ids: Iterable[int | None]) -> list[Any]:
        return [self.crate["index"][str(id)] for id in ids if str(id) in self.crate["index"]]

    def path(self, path: Any) -> str:
        """Names a type without its modules, because private modules may change."""
        name = self.crate["paths"].get(str(path["id"]), {"path": path["path"].split("::")})["path"][-1]
        match variant(path["args"] or "none"):
            case "angle_bracketed", it:
                bound = [f"{each['name']}: {self.any(each['binding'])}" for each in it["constraints"]]
                return name + joined([*map(self.any, it["args"]), *bound], "<{}>")
            case "parenthesized", it:
                return name + self.call(it["inputs"], it["output"])
        return name

    def call(self, inputs: list[Any], output: Any) -> str:
        return f"({joined(map(self.any, inputs))})" + (f" -> {self.any(output)}" if output else "")

    def any(self, value: Any) -> str:
        """Writes a type, a bound or a generic argument."""
        match variant(value):
            case "resolved_path", it:
                return self.path(it)
            case "primitive", "never":
                # `Infallible` is an alias of `!`, and the lists of the releases use that name.
                return "Infallible"
            case "generic" | "primitive" | "lifetime" | "outlives" | "param", it:
                return it
            case "type" | "equality", it:
                return self.any(it)
            case "const" | "constant", it:
                return it["expr"]
            case "tuple", it:
                return f"({joined(map(self.any, it))})"
            case "slice", it:
                return f"[{self.any(it)}]"
            case "array", it:
                return f"[{self.any(it['type'])}; {it['len']}]"
            case "borrowed_ref", it:
                lifetime = "'static " if it["lifetime"] == "'static" else ""
                return f"&{lifetime}{'mut ' * it['is_mutable']}{self.any(it['type'])}"
            case "impl_trait" | "constraint", it:
                return f"impl {self.bounds(it)}"
            case "dyn_trait", it:
                return "dyn " + " + ".join(self.path(each["trait"]) for each in it["traits"])
            case "trait_bound", it:
                return "?" * (it["modifier"] == "maybe") + self.path(it["trait"])
            case "use", it:
                return f"use<{joined(map(self.any, it))}>"
            case "qualified_path", it:
                return f"{self.any(it['self_type'])}::{it['name']}"
            case "function_pointer", it:
                return "fn" + self.signature(it["sig"])
        raise NotImplementedError(f"teach {__file__} to write {value}")

    def bounds(self, bounds: list[Any]) -> str:
        return " + ".join(sorted(map(self.any, bounds)))

    def signature(self, signature: Any) -> str:
        return self.call([type for _, type in signature["inputs"]], signature["output"])

    def generics(self, generics: Any) -> str:
        types = [(it["name"], it["kind"].get("type", {})) for it in generics["params"]]
        named = [
            name + joined([self.bounds(it.get("bounds", []))], ": {}")
            for name, it in types
            if not it.get("is_synthetic")
        ]
        predicates = [it["bound_predicate"] for it in generics["where_predicates"] if "bound_predicate" in it]
        return joined(named + [f"{self.any(it['type'])}: {self.bounds(it['bounds'])}" for it in predicates], "<{}>")

    def lines(self, item: Any, path: str) -> Iterator[str]:
        kind, it = variant(item["inner"])
        is_open = "non_exhaustive" in item["attrs"]
        head = f"{path}: {kind}" + (self.generics(it["generics"]) if isinstance(it, dict) and "generics" in it else "")
        match kind:
            case "module":
                for member in self.items(it["items"]):
                    yield from self.member(member, path)
            case "function":
                head += " async" * it["header"]["is_async"] + " unsafe" * it["header"]["is_unsafe"]
                head += self.signature(it["sig"])
                yield from [f"{path}: const"] * it["header"]["is_const"]
            case "struct" | "variant":
                yield from self.fields(it["kind"], path, is_open)
            case "enum":
                variants = self.items(it["variants"])
                for each in variants:
                    yield from self.lines(each, f"{path}::{each['name']}")
                if not is_open and not it["has_stripped_variants"]:
                    yield f"{path}: has only the variants {joined(sorted(each['name'] for each in variants))}"
            case "trait":
                yield from self.trait(it, path)
            case "struct_field":
                head += f" {self.any(it)}"
            case "constant" | "static" | "type_alias" | "assoc_const" | "assoc_type":
                head += joined([self.bounds(it.get("bounds", []))], ": {}") + (
                    f" {self.any(it['type'])}" if it["type"] else ""
                )
        yield head
        if kind in ("struct", "enum", "trait") and "::prelude::" not in path:
            for block in self.items(it.get("impls", it.get("implementations"))):
                yield from self.implementation(block["inner"]["impl"], path)

    def member(self, item: Any, module: str) -> Iterator[str]:
        kind, it = variant(item["inner"])
        if kind != "use":
            yield from self.lines(item, f"{module}::{item['name']}")
        elif targets := self.items([it["id"]]):
            yield from self.lines(targets[0], module if it["is_glob"] else f"{module}::{it['name']}")
        else:
            yield f"{module}::{it['name']}: of another crate"

    def fields(self, shape: Any, path: str, is_open: bool) -> Iterator[str]:
        kind, it = variant(shape)
        ids = it["fields"] + [None] * it["has_stripped_fields"] if isinstance(it, dict) else it or []
        fields = self.items(ids)
        for field in fields:
            yield from self.lines(field, f"{path}.{field['name']}")
        if not is_open and len(fields) == len(ids):
            yield f"{path}: has only the {kind} fields [{joined(sorted(field['name'] for field in fields))}]"

    def trait(self, trait: Any, path: str) -> Iterator[str]:
        members = self.items(trait["items"])
        for member in members:
            yield from self.lines(member, f"{path}::{member['name']}")
        default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        required = [it["name"] for it in members for kind, inner in it["inner"].items() if not inner[default[kind]]]
        yield f"{path}: requires only [{joined(sorted(required))}] and [{self.bounds(trait['bounds'])}]"
        yield from [f"{path}: is dyn compatible"] * trait["is_dyn_compatible"]

    def implementation(self, block: Any, path: str) -> Iterator[str]:
        members, generics = self.items(block["items"]), self.generics(block["generics"])
        if not block["trait"]:
            for member in members:
                yield from self.lines(member, f"{path}{generics}::{member['name']}")
        elif not (block["blanket_impl"] or block["is_negative"] or self.path(block["trait"]) in UNSTABLE_TRAITS):
            types = [
                f"{it['name']} = {self.any(it['inner']['assoc_type']['type'])}"
                for it in members
                if "assoc_type" in it["inner"]
            ]
            head = f"impl{generics} {self.path(block['trait'])} for {self.any(block['for'])}"
            yield f"{path}: {head}{joined(types, ' ({})')}"


def api(tree: Path, *lints: str) -> set[str]:
    # If cargo saw this variable, it would compile many dependencies again.
    rustdoc = TARGET / "rustdoc-json"
    TARGET.mkdir(parents=True, exist_ok=True)
    rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n')
    rustdoc.chmod(0o755)
    output = TARGET / "doc/nodewright.json"
    output.unlink(missing_ok=True)
    options = ["-Zunstable-options", "--output-format=json", *lints]
    releases.cargo(tree, "rustdoc", "--lib", "--", *options, RUSTDOC=str(rustdoc))
    return lines_of(json.loads(output.read_text()), tree)


def lines_of(crate: dict[str, Any], tree: Path) -> set[str]:
    features = tomllib.loads((tree / "Cargo.toml").read_text())["features"]
    lines = {f"feature {name}" for name in features}
    lines |= {
        f"feature {name} includes {part}" for name, parts in features.items() for part in parts if part in features
    }
    return lines | {*Api(crate).lines(crate["index"][str(crate["root"])], "nodewright")}


def shown_in_manual(lines: set[str], tree: Path) -> set[str]:
    """Keeps the lines about items whose whole path consists of words from the README, the guide and the examples."""
    pages = [tree / "README.md", tree / "src/lib.rs", *tree.glob("src/guide/*.md"), *tree.glob("examples/*.rs")]
    words = {word for page in pages for word in re.findall(r"\w+", page.read_text())}

    def path(line: str) -> set[str]:
        without_generics = re.sub(r"<.*?>+(?=::)", "", line)
        return set(re.findall(r"[A-Za-z_]\w*", without_generics.split(": ")[0]))

    return {line for line in lines if line.startswith("feature ") or path(line) <= words}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    source = parser.add_mutually_exclusive_group()
    source.add_argument("commit", nargs="?", help="store the API of this release")
    source.add_argument("--tree", type=Path, default=ROOT, metavar="FOLDER", help="check these sources")
    arguments = parser.parse_args()
    if arguments.commit:
        tree = releases.sources(arguments.commit)
        listing.store(GOLDEN / f"api/{arguments.commit}.txt", shown_in_manual(api(tree), tree))
    else:
        listing.check(GOLDEN / "api", api(arguments.tree, "--deny=warnings"), ADVICE)


if __name__ == "__main__":
    main()
