"""DESCRIBE ME."""

from __future__ import annotations

import re
from collections.abc import Iterator

import stead


def commands(text: str) -> Iterator[str]:
    """`stead …` in code: in blocks line by line, and in back-ticks."""
    fenced = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    blocks = [code for kind, code in fenced if kind in ("", "sh", "ini")]
    blocks += [
        "\n".join(re.findall(r"^[$#] ((?:.*\\\n)*.*)$", code, re.MULTILINE))
        for kind, code in fenced
        if kind == "console"
    ]
    indented = re.findall(r"^    (stead .*)$", text, re.MULTILINE)
    inline = re.findall(
        r"`(stead [^`]*)`", re.sub(r"^```.*?^```$", "", text, flags=re.MULTILINE | re.DOTALL)
    )
    for code in [*blocks, *indented, *inline]:
        for line in code.replace("\\\n", " ").splitlines():
            for part in re.split(r"&&|\|\||[|;&()]", line.split(" #")[0]):
                found = re.search(r"(?:^|[\s/])stead ([a-z].*)", part)
                if found:
                    yield found[1].strip()


def commands_exist(text: str) -> None:
    """Every verb, and every option of a verb; `svc …` and the like name a group."""
    for command in commands(text):
        words = command.partition(" -- ")[0].split()  # Later options are those of another program.
        verb = next(
            (" ".join(words[:n]) for n in (3, 2, 1) if " ".join(words[:n]) in stead.VERBS), None
        )
        if verb is None:
            group = next(
                (name for name in (" ".join(words[:2]), words[0]) if name in stead.GROUPS), None
            )
            assert group, f"stead {command}"
            assert len(words) == len(group.split()) or words[len(group.split())] in (
                "…",
                "--help",
            ), f"stead {command}"
            continue
        known = {
            option
            for parameter in stead.load(verb).params
            for option in (*parameter.opts, *parameter.secondary_opts)
        } | {"--help"}
        given = {word.split("=")[0] for word in words if re.match(r"--?[a-z]", word)}
        if verb not in ("pkg exec", "svc exec", "run"):
            assert given <= known, f"stead {command}"
