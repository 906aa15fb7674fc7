"""Tests of the command index and the command reference, which are generated from the source."""

import click
import pytest

import stead
from stead.cli.generate import render_files, render_index
from stead.cli.tree import get_section
from steadlib.cli.declare import Section
from tests.support import forked


def test_the_generated_files_are_up_to_date():
    assert [
        path.name for path, content in render_files().items() if path.read_text() != content
    ] == [], "run make fix"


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
        for line in forked.stead("--help").stdout.splitlines()
        if line.endswith(":") and line[0] != " "
    ]
    assert headings == ["Options:", "Common commands:", *(f"{section}:" for section in Section)]
