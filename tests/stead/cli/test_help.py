"""`stead --help` is one page, and `stead help --all` has the rest."""

import click

import stead
from stead.cli.groups import GROUPS, OVERVIEW
from stead.cli.index import VERBS
from tests.support import forked


def list_first_words(text):
    return {line.split()[0] for line in text.splitlines() if line.strip()}


def test_the_help_fits_on_one_page_and_starts_with_the_fleet_file():
    text = forked.stead("--help").stdout
    assert len(text.splitlines()) <= 45
    assert max(map(len, text.splitlines())) <= 80
    assert "fleet.toml" in text.splitlines()[2]
    assert forked.stead("help").stdout == text


def test_the_overview_names_only_commands_that_exist():
    assert {name for section in OVERVIEW.values() for name in section} <= {*VERBS, *GROUPS}


def test_the_full_help_lists_every_command_and_option():
    root = stead.command_tree()
    expected = {*root.list_commands(click.Context(root)), "--on", "--env", "--version"}
    assert expected <= list_first_words(forked.stead("help", "--all").stdout)


def test_help_explains_a_command():
    assert forked.stead("help", "svc", "load").stdout == forked.stead("svc", "load", "-h").stdout
    assert forked.stead("help", "unknown").returncode == 2
