"""The reader of plain command lines, compared with click for all commands."""

import os
import random
from pathlib import Path
from typing import Any

import click
import pytest

import stead
from hart.cli import declare, plain_line
from hart.cli.parameter import Parameter
from hart.cli.value_types import Choice, IntRange, PathType, Seconds

LINES = 40  # for each command
ODD = ["", "-", "--", "-x", "--nope", "--help", "-h", "a=b", "a b", "-1", "1e3", " 7", "1_0", "inf", "grün", "\udcff", "folder", "missing"]
ONLY_BY_CLICK = {"status", "logs", "pkg header", "pkg hash", "pkg sign"}  # a parameter has a callback


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "folder").mkdir()
    (tmp_path / "link").symlink_to("file")
    monkeypatch.chdir(tmp_path)


def fitting(parameter: Parameter) -> list[str]:
    """Values for a parameter; the first is valid."""
    match kind := parameter.settings.get("type"):
        case Choice():
            return [*kind.choices, kind.choices[0].upper()]
        case IntRange() | Seconds():
            limits = [int(limit) + step for limit in (kind.min, kind.max) if limit is not None for step in (1, 0, -1)]
            return [*map(str, limits), "2", "1.5", "90s", "1h30m"]
        case PathType():
            return ["file" if kind.file_okay else "folder", "folder", "link", "missing", "./folder/", "-"]
        case _:
            return ["web", "file", "core/redis"]


def spellings(option: Parameter) -> list[str]:
    return [each for word in option.declared if word.startswith("-") for each in word.split("/")]


def shortest_line(command: declare.Command) -> list[list[str]]:
    """What is required, options first."""
    required = sorted((each for each in command.parameters if each.is_required), key=lambda each: not each.is_option)
    return [[*spellings(each)[:1], fitting(each)[0]] for each in required]


def some_words(parameter: Parameter, chance: random.Random) -> list[str]:
    value = chance.choice(fitting(parameter) if chance.random() < 0.8 else ODD)
    if not parameter.is_option:
        return [value]
    name = chance.choice(spellings(parameter))
    usual = [name] if parameter.is_flag else [name, value]
    return chance.choices([usual, [f"{name}={value}"], [name + value], [name], usual + usual, [value]], [12, 4, 1, 1, 2, 1])[0]


def some_line(command: declare.Command, chance: random.Random) -> list[str]:
    parts = [part for part in shortest_line(command) if chance.random() < 0.9]
    parts += [some_words(each, chance) for each in chance.choices(command.parameters, k=chance.randrange(5))]
    parts += [["--"]] * (chance.random() < 0.15)
    chance.shuffle(parts)
    return [word for part in parts for word in part]


def variables(parameter: Parameter) -> list[str]:
    names = parameter.settings.get("envvar", [])
    return [names] if isinstance(names, str) else names


def read(command: declare.Command, line: list[str]) -> dict[str, Any] | None:
    return plain_line.read(command.parameters, line, os.environ, passes_on=command.settings.get("passes_on", False))


def assert_as_click(command: declare.Command, line: list[str]) -> None:
    """The reader declines, or has click's values with their types."""
    if (ours := read(command, line)) is not None:
        with command.for_click().make_context(
            "stead", list(line), click.Context(stead.command_tree(), help_option_names=["-h"])
        ) as context:
            assert repr(sorted(ours.items())) == repr(sorted(context.params.items())), line


@pytest.mark.parametrize("verb", stead.VERBS)
def test_a_line_is_declined_or_read_as_click_reads_it(verb: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each option once with a valid value, then random lines and variables."""
    command, chance = stead.declared(verb), random.Random(verb)
    shortest = [word for part in shortest_line(command) for word in part]
    for option in command.parameters:
        for name in spellings(option):
            assert_as_click(command, [name, *([] if option.is_flag else fitting(option)[:1]), *shortest])
    for _ in range(LINES):
        with monkeypatch.context() as patch:
            for parameter in command.parameters:
                for name in variables(parameter):
                    patch.setenv(name, chance.choice(["", "", *fitting(parameter)]))
            assert_as_click(command, some_line(command, chance))


def test_the_shortest_line_of_a_command_needs_no_click() -> None:
    """A setting that the reader does not know makes every call of its command slower."""
    lines = {verb: [word for part in shortest_line(stead.declared(verb)) for word in part] for verb in stead.VERBS}
    assert {verb for verb, line in lines.items() if read(stead.declared(verb), line) is None} == ONLY_BY_CLICK


@pytest.mark.parametrize("line", ["web --json", "--wait 1m web db", "--wait=5 --format habitat -- web"])
def test_usual_lines_are_read(line: str) -> None:
    assert read(stead.declared("svc status"), line.split()) is not None
