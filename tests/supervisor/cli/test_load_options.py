"""Tests of the options and help text of `svc load` and `sup run`."""

from __future__ import annotations

import re

import click
import pytest

import stead
from steadlib.cli.sections import COMMON_SECTION, OTHER_SECTION
from steadlib.errors import FormatError

# These options are flags or describe their default in prose.
EXEMPT_OPTIONS = {"--root", "--json", "--force"}


def get_help(command: str) -> str:
    loaded = stead.load(command)
    return loaded.get_help(click.Context(loaded, info_name=f"stead {command}", terminal_width=80))


def list_visible_options(command: str) -> list[click.Option]:
    return [
        param
        for param in stead.load(command).params
        if isinstance(param, click.Option) and not param.hidden
    ]


def test_the_help_of_load_begins_with_the_common_options() -> None:
    """One screen is enough for most users."""
    text = get_help("svc load")
    sections = re.findall(r"^(\w.*):$", text, re.MULTILINE)
    assert (sections[0], sections[-1]) == (COMMON_SECTION, OTHER_SECTION)
    first_screen = "\n".join(text.splitlines()[:40])
    for option in ("--wait", "--force", "--bind", "--strategy", "--channel", "--name"):
        assert option in first_screen
    assert "x>=" not in text  # Click's notation for a numeric range.


@pytest.mark.parametrize("command", ["svc load", "sup run"])
def test_every_option_documents_its_default(command: str) -> None:
    """The default appears in brackets. Flags and repeatable options are exempt."""
    for option in list_visible_options(command):
        if (
            not EXEMPT_OPTIONS.intersection(option.opts)
            and not option.is_flag
            and "may be repeated" not in (option.help or "")
        ):
            assert re.search(r"\[.+\][.:]?", option.help or "") or option.opts[-1] == "--certs", (
                option.opts
            )


def test_sup_run_help_refers_to_svc_load_for_service_options() -> None:
    """`sup run` accepts the options of `svc load` without listing them."""
    text = get_help("sup run")
    assert "stead svc load" in " ".join(text.split())
    load_options = {
        option for param in list_visible_options("svc load") for option in param.opts
    } - {
        "--root",
        "-u",
        "--url",
    }
    assert not [
        option
        for option in load_options
        if re.search(rf"(?<![\w-]){option}(?![\w-])", text.partition("Common options:")[2])
    ]
    run_options = {option for param in stead.load("sup run").params for option in param.opts}
    assert (
        load_options
        - {"--wait", "--no-wait", "-f", "--force", "--with-needs", "--share-with", "--json"}
        <= run_options
    )


@pytest.mark.parametrize("option", ["--run-timeout", "--shutdown-timeout", "--wait"])
@pytest.mark.parametrize("value", ["200d", "nan"])
def test_a_duration_out_of_range_names_its_option(option: str, value: str) -> None:
    with pytest.raises(FormatError) as caught:
        stead.load("svc load").make_context("load", ["acme/web", f"{option}={value}"])
    assert caught.value.thing == option  # `thing` is the subject of the error message.
