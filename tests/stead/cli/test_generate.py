"""Tests of the command index and the command reference, which are generated from the source."""

import click
import pytest

import stead
from stead.cli.generate import find_commands, render_files, render_index, render_reference
from stead.cli.tree import get_section
from steadlib.cli.declare import Section
from tests.support import forked


def test_the_generated_files_are_up_to_date():
    assert [
        path.name for path, content in render_files().items() if path.read_text() != content
    ] == [], "run make fix"


def test_the_reference_names_every_option_of_a_command():
    """A shared option is described once, but each command that accepts it still names it."""
    commands = find_commands()
    page = render_reference(commands)
    sections = dict(section.split("\n", 1) for section in page.split("\n### stead ")[1:])
    missing = [
        (command.path, option.name)
        for command in commands.values()
        if not command.traits.get("hidden")
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden
        if not any(name in sections[command.path] for name in option.opts)
    ]
    assert missing == []
    assert page.count("- `--json`: Print the output as JSON.") == 1


def test_duplicate_command_name_is_rejected():
    with pytest.raises(ValueError, match="both declare `stead up`"):
        render_index({"a:up": stead.load("up"), "b:up": stead.load("up")})


def test_the_help_lists_every_top_level_command_under_a_heading():
    root = stead.command_tree()
    assert [
        word for word in root.list_commands(click.Context(root)) if get_section(word) is None
    ] == []
    headings = [
        line
        for line in forked.stead("help", "--all").stdout.splitlines()
        if line.endswith(":") and line[0] != " "
    ]
    assert headings == ["Options:", *(f"{section}:" for section in Section)]
