"""Check that the `stead` commands and options that a Markdown text mentions exist."""

from __future__ import annotations

import re
from collections.abc import Iterator

import stead
from stead.cli.fleet_commands import EVERYDAY_COMMANDS, is_local_command


def find_commands(text: str) -> Iterator[str]:
    """Yield the arguments of each `stead` command in code blocks and inline code."""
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
                match = re.search(r"(?:^|[\s/])stead ([a-z].*)", part)
                if match:
                    yield match[1].strip()


def assert_commands_exist(text: str) -> None:
    """Assert that every command in the text exists and accepts the options that are shown.

    A command group without a subcommand, such as `stead svc …`, is also accepted.
    """
    for command in find_commands(text):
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
        # Beside a fleet file, an everyday command stands for another one.
        verbs = [verb, EVERYDAY_COMMANDS.get(verb, verb).partition(" --")[0]]
        used_options = {word.split("=")[0] for word in words if re.match(r"--?[a-z]", word)}
        if verb not in ("pkg exec", "svc exec", "run"):
            assert any(used_options <= list_options(name) for name in verbs), f"stead {command}"


def list_options(verb: str) -> set[str]:
    parameters = stead.load(verb).params
    options = {option for item in parameters for option in (*item.opts, *item.secondary_opts)}
    return options | ({"--help"} if is_local_command(verb) else {"--help", "--env"})
