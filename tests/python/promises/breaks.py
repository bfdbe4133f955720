"""Reads `breaks.toml`: where today's version deliberately breaks programs of the previous release."""

import tomllib
from pathlib import Path
from typing import Any

from releases import ROOT

ADVICE = "If users gain from the break, write its upgrade step into CHANGELOG.md, and list it in breaks.toml."


def of(kind: str) -> list[Any]:
    """Returns the entries `api`, `surface` or `examples` of all breaks. Each break needs its step in the changelog."""
    breaks = tomllib.loads(Path(__file__).with_name("breaks.toml").read_text())
    changelog = (ROOT / "CHANGELOG.md").read_text()
    for step in breaks:
        assert f"**{step}" in changelog, f"CHANGELOG.md has no upgrade step that begins with '{step}' in bold"
    return [entry for it in breaks.values() for entry in it.get(kind, [])]
