"""Tests for console output: colors, tables, JSON, error messages and broken streams."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from steadlib.cli import console
from steadlib.errors import TrustError


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def use_terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Replace stdout and stderr with one color terminal.

    This cannot be a fixture, because pytest replaces the streams after fixture setup.
    """
    stream = Terminal()
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.delenv("LINES", raising=False)
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setattr(sys, "stdout", stream)
    monkeypatch.setattr(sys, "stderr", stream)
    return stream


def test_color_is_disabled_for_pipes_no_color_and_dumb_terminals(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    assert console.supports_color(Terminal())
    assert not console.supports_color(io.StringIO())
    assert console.colorize("x", console.RED, io.StringIO()) == "x"
    assert console.colorize("x", console.RED, Terminal()) == "\x1b[31mx\x1b[0m"
    monkeypatch.setenv("NO_COLOR", "1")
    assert not console.supports_color(Terminal())
    monkeypatch.delenv("NO_COLOR")
    monkeypatch.setenv("TERM", "dumb")
    assert not console.supports_color(Terminal())


ROWS = [
    {"name": "redis", "running": True, "ports": [6379, 6380]},
    {"name": "a\x1b[2Jb\tc", "running": False, "ports": []},
]


def test_json_rows_include_all_keys_unmodified(
    capsys: pytest.CaptureFixture[str],
) -> None:
    console.show_rows(ROWS, ["name"], as_json=True, empty_message="nothing")
    assert json.loads(capsys.readouterr().out) == ROWS
    console.show_rows([], ["name"], as_json=True, empty_message="nothing")
    assert json.loads(capsys.readouterr().out) == []


def test_piped_rows_are_tab_separated_and_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    console.show_rows(ROWS, ["name", "running", "ports"], as_json=False, empty_message="nothing")
    assert capsys.readouterr().out == "redis\tyes\t6379, 6380\na\\x1b[2Jb\\tc\tno\t-\n"


def test_an_empty_table_is_a_message_on_stderr(capsys: pytest.CaptureFixture[str]) -> None:
    """Standard output stays empty, so that scripts can count lines."""
    console.show_rows([], ["name"], as_json=False, empty_message="nothing here")
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", "nothing here\n")


def test_terminal_rows_have_a_header_and_escaped_values(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch)
    console.show_rows(
        [{"exit_code": 1, "name": "[red]x\x1b[2J"}],
        ["name", "exit_code"],
        as_json=False,
        empty_message="nothing",
    )
    output = terminal.getvalue()
    assert "exit code" in output
    assert "[red]x\\x1b[2J" in output


def test_columns_variable_enables_table_layout_in_a_pipe(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("LINES", raising=False)
    monkeypatch.setenv("COLUMNS", "80")
    console.show_rows(
        [{"name": "web", "exit_code": 1}],
        ["name", "exit_code"],
        as_json=False,
        empty_message="nothing",
    )
    assert capsys.readouterr().out == "name  exit code\nweb   1\n"
    # Invalid widths, including a non-ASCII digit, are ignored.
    for nonsense in ("", "0", "wide", "-1", "\u0663"):
        monkeypatch.setenv("COLUMNS", nonsense)
        console.show_rows(
            [{"name": "web", "exit_code": 1}],
            ["name", "exit_code"],
            as_json=False,
            empty_message="nothing",
        )
        assert capsys.readouterr().out == "web\t1\n"


def test_columns_with_lines_enables_table_layout_only_under_watch(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """GNU readline exports both variables too, which must not change the output for scripts."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    console.show_rows(
        [{"name": "web", "exit_code": 1}],
        ["name", "exit_code"],
        as_json=False,
        empty_message="nothing",
    )
    assert capsys.readouterr().out == "web\t1\n"
    monkeypatch.setattr(console, "runs_below", lambda program: program == "watch")
    console.show_rows(
        [{"name": "web", "exit_code": 1}],
        ["name", "exit_code"],
        as_json=False,
        empty_message="nothing",
    )
    assert capsys.readouterr().out == "name  exit code\nweb   1\n"


def test_runs_below_finds_an_ancestor_process_by_name() -> None:
    own_name = Path("/proc/self/stat").read_text().partition("(")[2].rpartition(")")[0]
    for name, expected in ((own_name, True), ("watch", False)):
        code = (
            "from steadlib.cli.console import runs_below; "
            f"assert runs_below({name!r}) is {expected}"
        )
        subprocess.run(
            ["sh", "-c", '"$0" -c "$1"; exit $?', sys.executable, code], check=True, timeout=60
        )


def test_long_field_values_wrap_with_a_hanging_indent(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("LINES", raising=False)
    monkeypatch.setenv("COLUMNS", "24")
    console.show_fields(
        {"state": "it is not ready yet today", "why": ["one two three four five", "six"]},
        as_json=False,
    )
    assert capsys.readouterr().out.splitlines() == [
        "state  it is not ready",
        "       yet today",
        "why    one two three",
        "         four five",
        "       six",
    ]


def test_fields_are_aligned_with_one_list_item_per_line(capsys: pytest.CaptureFixture[str]) -> None:
    console.show_fields(
        {"ident": "core/redis", "deps": ["core/glibc", "core/gcc"], "none": None, "empty": []},
        as_json=False,
    )
    assert capsys.readouterr().out.splitlines() == [
        "ident  core/redis",
        "deps   core/glibc",
        "       core/gcc",
        "none   -",
        "empty  -",
    ]
    console.show_fields({"ident": "core/redis", "deps": []}, as_json=True)
    assert json.loads(capsys.readouterr().out) == {"ident": "core/redis", "deps": []}


@pytest.mark.parametrize(
    ("encoding", "locale", "output"),
    [
        ("utf-8", "C.UTF-8", '{"ü😀": "\\u009b\\udcff\\u202e"}'),
        ("latin-1", "de_DE", '{"ü\\ud83d\\ude00": "\\u009b\\udcff\\u202e"}'),
        ("ascii", "", '{"\\u00fc\\ud83d\\ude00": "\\u009b\\udcff\\u202e"}'),
        ("utf-8", "C", '{"\\u00fc\\ud83d\\ude00": "\\u009b\\udcff\\u202e"}'),
    ],
)
def test_json_escapes_only_unencodable_and_control_characters(
    encoding: str, locale: str, output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    monkeypatch.setenv("LC_ALL", locale)
    monkeypatch.delenv("LANG", raising=False)
    monkeypatch.delenv("LC_CTYPE", raising=False)
    # The value holds a control character, a lone surrogate and a right-to-left override.
    data = {"ü😀": "\x9b\udcff\u202e"}
    assert console.format_json(data, stream=stream) == output
    assert json.loads(output) == data


def test_toml_escapes_only_unencodable_and_control_characters(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """U+2028 inside a value must not be treated as a line ending."""
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    console.show_toml('name = "grün 😀 \u2028"\n')
    assert capsys.readouterr().out == 'name = "grün 😀 \\u2028"\n'
    monkeypatch.setenv("LC_ALL", "C")
    console.show_toml('name = "grün 😀"\n')
    assert tomllib.loads(capsys.readouterr().out) == {"name": "grün 😀"}
    console.show_toml("")
    assert capsys.readouterr().out == ""


def test_error_shows_subject_cause_and_next_step_as_text_or_json(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    error = TrustError("x.hart", "is not signed", next="get it again", found="abc")
    monkeypatch.setattr(sys, "argv", ["stead", "pkg", "verify", "x.hart"])
    console.show_error(error)
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == (
        "",
        "error: x.hart is not signed\n  next: get it again\n",
    )
    monkeypatch.setattr(sys, "argv", ["stead", "pkg", "verify", "x.hart", "--json"])
    console.show_error(error)
    assert json.loads(capsys.readouterr().err) == {
        "error": "TrustError",
        "thing": "x.hart",
        "cause": "is not signed",
        "next": "get it again",
        "exit_code": 4,
        "error_code": "trust",
        "data": {"found": "abc"},
    }


def test_long_error_is_wrapped_but_its_suggested_command_is_not(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The user must be able to copy the command in one piece."""
    terminal = use_terminal(monkeypatch)
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(sys, "argv", ["stead"])
    command = "stead svc load me/web " + "--bind a:b.c " * 8
    console.show_error(TrustError("web", "is not ready yet " * 8, next=command))
    *cause, last = terminal.getvalue().splitlines()
    assert last == f"  next: {command}"
    assert len(cause) == 2
    assert all(len(line) <= 80 for line in cause)
    assert cause[0].startswith("error: web is not ready yet is")


def test_control_characters_in_messages_are_escaped(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "argv", ["stead"])
    console.show_error(TrustError("a\x1b]0;owned\x07\udcff", "is\r bad", next="rm 'a\x1b[A'"))
    console.warn("b\x9bc")
    console.say("one\ntwo\x08")
    assert capsys.readouterr().err == (
        "error: a\\x1b]0;owned\\x07\\udcff: is\\r bad\n  next: rm 'a\\x1b[A'\nwarning: b\\x9bc\n"
        "one\ntwo\\x08\n"
    )


def test_a_bug_is_shown_with_its_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(KeyError) as caught:
        {}["missing"]
    console.show_bug(caught.value)
    err = capsys.readouterr().err
    assert "Traceback" in err
    assert "KeyError: 'missing'" in err
    assert "unexpected error in stead" in err


def test_progress_is_silent_off_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    with console.progress_bar("downloading") as progress:
        progress(1, 2)
    assert capsys.readouterr() == ("", "")


def test_progress_on_a_terminal_shows_the_label(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch)
    with console.progress_bar("downloading") as progress:
        progress(1, None)
        progress(2, 2)
    assert "downloading" in terminal.getvalue()


RUNNER_SCRIPT = """
import os, sys
from steadlib.cli import console
from steadlib.errors import SteadError
try:
    exec(sys.argv[2])
except (SteadError, BrokenPipeError) as error:
    os.write(int(sys.argv[1]), f"{type(error).__name__}: {error}".encode())
"""


def run_redirected(statement: str, redirection: str) -> tuple[str, str, str]:
    """Run a statement in a subprocess with a shell redirection.

    Return its stdout, its stderr and the error that it raised.
    """
    read, write = os.pipe()
    with os.fdopen(read) as raised:
        command = [
            "bash",
            "-c",
            f'exec "$0" -c "$1" {write} "$2" {redirection}',
            sys.executable,
            RUNNER_SCRIPT,
            statement,
        ]
        result = subprocess.run(
            command,
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
            pass_fds=[write],
            env=BUFFERED_ENV,
        )
        os.close(write)
        return result.stdout, result.stderr, raised.read()


# Unbuffered output would hide errors that only occur in the final flush.
BUFFERED_ENV = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}

OUTPUT_STATEMENTS = [
    "console.show_json([1])",
    "console.show_rows([{'a': 1}], ['a'], as_json=False, empty_message='')",
    "console.show_fields({'a': 1}, as_json=False)",
    "console.show_lines(['a'])",
]


@pytest.mark.parametrize("statement", OUTPUT_STATEMENTS)
@pytest.mark.parametrize(
    ("redirection", "cause"), [(">/dev/full", ": no space left on device"), (">&-", " is closed")]
)
def test_unwritable_stdout_raises_storage_error(
    statement: str, redirection: str, cause: str
) -> None:
    """The error is raised immediately, not when Python flushes its buffers at exit."""
    assert run_redirected(statement, redirection) == (
        "",
        "",
        f"StorageError: standard output{cause}",
    )


@pytest.mark.parametrize("statement", OUTPUT_STATEMENTS)
def test_broken_pipe_prints_nothing_at_exit(statement: str) -> None:
    """For example, `stead … | true` must not trigger Python's own error message."""
    break_stdout = "read, write = os.pipe(); os.close(read); os.dup2(write, 1);"
    assert run_redirected(f"{break_stdout} {statement}", "") == (
        "",
        "",
        "BrokenPipeError: [Errno 32] Broken pipe",
    )


def test_messages_are_dropped_if_stderr_is_unwritable() -> None:
    """They must never be mixed into the data on stdout."""
    statements = (
        "console.say('a'); console.warn('b'); console.show_error(SteadError('c', 'd')); "
        "console.show_bug(ValueError());console.show_rows([], [], as_json=False, "
        "empty_message='e');console.progress_bar('f').__enter__()"
    )
    assert run_redirected(statements, "2>&-") == ("", "", "")
    assert run_redirected(statements, "2>/dev/full") == ("", "", "")


def test_a_closed_standard_input_is_an_error() -> None:
    """Python sets sys.stdin to None in this case."""
    assert (
        run_redirected("console.standard_input()", "<&-")[2]
        == "UsageError: standard input is closed"
    )
    assert run_redirected("print(console.standard_input().read())", "<<< a") == (
        "b'a\\n'\n",
        "",
        "",
    )
