"""The output of `svc load --help` and `sup run --help`."""

from __future__ import annotations

import re

import click
import pytest

import stead
from steadlib.errors import FormatError
from supervisor.cli.sections import COMMON_SECTION, OTHER_SECTION

# a default that the text has in other words, or a flag that is off
SAID_OTHERWISE = {"--root", "--json", "--force"}


def shown(command: str) -> str:
    loaded = stead.load(command)
    return loaded.get_help(click.Context(loaded, info_name=f"stead {command}", terminal_width=80))


def visible(command: str) -> list[click.Option]:
    return [
        each
        for each in stead.load(command).params
        if isinstance(each, click.Option) and not each.hidden
    ]


def test_the_help_of_load_begins_with_the_common_options() -> None:
    """One screen is enough for most users."""
    text = shown("svc load")
    sections = re.findall(r"^(\w.*):$", text, re.MULTILINE)
    assert (sections[0], sections[-1]) == (COMMON_SECTION, OTHER_SECTION)
    first_screen = "\n".join(text.splitlines()[:40])
    for option in ("--wait", "--force", "--bind", "--strategy", "--channel", "--name"):
        assert option in first_screen
    assert "x>=" not in text


@pytest.mark.parametrize("command", ["svc load", "sup run"])
def test_every_option_has_its_default(command: str) -> None:
    """In brackets at the end of its text, unless it is a flag."""
    for option in visible(command):
        if (
            not SAID_OTHERWISE.intersection(option.opts)
            and not option.is_flag
            and "may be repeated" not in (option.help or "")
        ):
            assert re.search(r"\[.+\][.:]?", option.help or "") or option.opts[-1] == "--certs", (
                option.opts
            )


def test_the_help_of_run_has_its_own_options_and_names_the_others() -> None:
    """`sup run` accepts the options of `svc load` without listing them."""
    text = shown("sup run")
    assert "stead svc load" in " ".join(text.split())
    others = {option for each in visible("svc load") for option in each.opts} - {
        "--root",
        "-u",
        "--url",
    }
    assert not [
        option
        for option in others
        if re.search(rf"(?<![\w-]){option}(?![\w-])", text.partition("Common options:")[2])
    ]
    known = {option for each in stead.load("sup run").params for option in each.opts}
    assert (
        others - {"--wait", "--no-wait", "-f", "--force", "--with-needs", "--share-with", "--json"}
        <= known
    )


@pytest.mark.parametrize("option", ["--run-timeout", "--shutdown-timeout", "--wait"])
@pytest.mark.parametrize("value", ["200d", "nan"])
def test_a_duration_out_of_range_names_its_option(option: str, value: str) -> None:
    with pytest.raises(FormatError) as caught:
        stead.load("svc load").make_context("load", ["acme/web", f"{option}={value}"])
    assert caught.value.thing == option
