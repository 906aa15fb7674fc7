"""The `stead` command: finding a command, loading only its component, messages for errors."""

import errno
import importlib
import inspect
import json
import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

import stead
from steadlib.errors import EXIT_BUG, ErrorCode, NotFoundError, SteadError
from supervisor.base.control.client import error_from_wire, error_to_wire
from tests.support import forked
from tests.support.paths import PROJECT

COMPONENTS = ("builder", "depot", "supervisor")


def python(code: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False
    )


def test_every_verb_of_the_table_is_a_click_command_with_help() -> None:
    """A row of VERBS that does not load is a dead command; help text is what a newcomer reads
    first.
    """
    for name in stead.VERBS:
        command = stead.load(name)
        assert isinstance(command, click.Command), name
        assert command.help, name


def test_every_verb_that_prints_data_takes_json() -> None:
    """Each command prints one JSON document for scripts; those that only act, or hand over to
    another program, are listed here.
    """
    without = {
        "agent",
        "database dump",
        "database host-relay",
        "database host-shell",
        "database shell",
        "run",
        "svc exec",
        "pkg exec",
        "pkg sign",
        "sup run",
        "sup unit",
        "origin key export",
        "ring key export",
        "plan render",
        "studio enter",
        "studio run",
    }
    for name in stead.VERBS:
        options = {option for parameter in stead.load(name).params for option in parameter.opts}
        assert ("--json" in options) != (name in without), name


def test_every_group_of_the_table_has_verbs_and_every_verb_a_group() -> None:
    """A group without verbs, or a verb below an unknown group, cannot be reached."""
    for group in stead.GROUPS:
        assert any(verb.startswith(group) for verb in stead.VERBS), group
    for verb in stead.VERBS:
        assert " ".join(verb.split()[:-1]) in stead.GROUPS, verb


@pytest.mark.parametrize("args", [["--version"], ["--help"], ["pkg", "--help"], []])
def test_version_and_help_load_no_component(args: list[str]) -> None:
    """`stead --help` must not import aiohttp."""
    code = f"""
import sys, stead
try:
    stead.main({args!r})
finally:
    heavy = [m for m in sys.modules if m.split(".")[0] in ({", ".join(map(repr, (*COMPONENTS, "aiohttp", "rich", "jsonschema", "nacl")))})]
    assert not heavy, heavy
"""  # noqa: E501
    done = python(code)
    assert "Error" not in done.stderr.replace("Usage", ""), done.stderr
    assert done.returncode in (0, 2)


@pytest.mark.parametrize(
    "words",
    ["svc status", "svc load a/b", "ring status", "deploy status", "config show web", "sup status"],
)
def test_what_asks_the_supervisor_starts_without_the_supervisor(words: str, tmp_path: Path) -> None:
    """These are typed all day: asyncio alone is a third of their start."""
    code = f"""
import sys, stead
try:
    stead.main({words.split()!r} + ["--root", {str(tmp_path)!r}])
finally:
    assert not (heavy := {{"asyncio", "aiohttp", "importlib.metadata"}} & set(sys.modules)), heavy
"""
    done = python(code)
    assert (done.returncode, "is not running" in done.stderr) == (7, True), done.stderr


@pytest.fixture(scope="module")
def workplace(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A root with a key and the package bench/app, and the plan that it was built from."""
    home = tmp_path_factory.mktemp("small")
    env = {**os.environ, "STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
    for words in (
        "origin key generate bench",
        "plan init app",
        "pkg build app --release 20240101000000",
    ):
        done = forked.stead(*words.split(), env=env, cwd=home)
        assert done.returncode == 0, done.stderr
    return home


@pytest.mark.slow
def test_a_build_names_an_output_that_is_full(workplace: Path) -> None:
    code = f"""
import os, stead
os.environ.update(STEAD_ROOT={str(workplace / "root")!r}, STEAD_ORIGIN="bench")
os.dup2(os.open("/dev/full", os.O_WRONLY), 1)
stead.main(["pkg", "build", {str(workplace / "app")!r}, "--results", {str(workplace / "other")!r}])
"""
    done = python(code)
    assert (done.returncode, "error: standard output: no space left" in done.stderr) == (9, True), (
        done.stderr
    )


@pytest.mark.parametrize(
    "words",
    [
        "plan check app",
        "pkg build app",
        "pkg install results/bench-app-0.1.0-20240101000000-x86_64-linux.hart",
        "pkg list",
    ],
)
def test_a_local_command_loads_no_server(workplace: Path, words: str) -> None:
    """Each of these modules would double the time of the command."""
    heavy = {"aiohttp", "botocore", "depot.server", "supervisor"}
    code = f"""
import os, sys, stead
os.environ.update(STEAD_ROOT={str(workplace / "root")!r}, STEAD_ORIGIN="bench")
os.chdir({str(workplace)!r})
try:
    stead.main({words.split()!r})
finally:
    assert not (needless := {heavy} & set(sys.modules)), needless
"""
    done = python(code)
    assert done.returncode == 0, done.stderr


def test_the_start_command_loads_neither_the_daemon_nor_the_client_of_aws(tmp_path: Path) -> None:
    """It only checks its options, and becomes the holder. Hosts that start together wait for each
    other's processor time.
    """
    code = f"""
import os, sys, stead
os.execve = lambda *_: print({{"steadlib.clouds.aws.client", "supervisor.daemon"}} & set(sys.modules))
stead.main(["sup", "run", "--root={tmp_path}", "--join=ec2:tag:ring=prod", "--join=dns:ring.example.org"])
"""  # noqa: E501
    done = python(code)
    assert (done.returncode, done.stdout) == (0, "set()\n"), done.stderr


def test_the_depot_loads_the_library_of_pages_with_the_first_page() -> None:
    """It is 2 MB, and many depots serve only programs."""
    done = python("import sys, depot.server.app; print('jinja2' in sys.modules)")
    assert (done.returncode, done.stdout) == (0, "False\n"), done.stderr


def test_the_supervisor_loads_the_http_library_when_a_request_needs_it() -> None:
    """It would be a third of each start, and of the time that services are without a supervisor
    after a crash.
    """
    late = {"aiohttp", "click", "jinja2", "prometheus_client", "rich"}
    done = python(f"import sys, supervisor.run; print({late} & set(sys.modules))")
    assert (done.returncode, done.stdout) == (0, "set()\n"), done.stderr


def test_an_unknown_command_is_answered_with_the_nearest_one() -> None:
    """A typing error costs one line to mend."""
    done = forked.stead("pkg", "instal")
    assert done.returncode == 2
    assert "did you mean `stead pkg install`?" in done.stderr


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("svc update core/redis", "stead svc load --force"),
        ("bldr channel list core", "stead pkg promote"),
        ("studio new", "stead studio enter"),
        ("install core/redis", "did you mean `stead pkg install`?"),
        ("sup depart 10.0.0.1", "stead ring depart"),
        ("svc status -r 10.0.0.1", "specify the host with --remote-sup"),
        ("setup", "no setup is needed"),
    ],
)
def test_habitats_commands_are_answered_with_steads(line: str, said: str) -> None:
    """The answer has Stead's command."""
    done = forked.stead(*line.split())
    assert done.returncode == 2
    assert said in done.stderr


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("svc load me/web --own-user", "it is an option of `stead sup run`"),
        ("svc start web --strategy at-once", "it is an option of `stead svc load`"),
        ("pkg list --create-channel", "it is an option of `stead pkg promote`"),
        ("svc upgrade web", "`stead rollout start GROUP`"),
        ("depot stop", "stop its process"),
    ],
)
def test_what_another_command_does_is_answered_with_that_one(line: str, said: str) -> None:
    done = forked.stead(*line.split())
    assert (done.returncode, said in done.stderr) == (2, True), done.stderr


def test_a_wrong_command_line_is_json_too_when_json_was_asked_for() -> None:
    """A script reads one kind of error, whatever went wrong."""
    for line in (
        "pkg list --nope --json",
        "pkg path --json",
        "svc frobnicate --json",
        "sup status --wait soon --json",
    ):
        done = forked.stead(*line.split())
        assert (done.returncode, json.loads(done.stderr)["exit_code"], done.stdout) == (2, 2, ""), (
            line
        )


def test_help_has_a_short_name() -> None:
    """`-h`, as in Habitat, at every level."""
    for args in (["-h"], ["pkg", "-h"], ["pkg", "list", "-h"]):
        done = forked.stead(*args)
        assert (done.returncode, done.stdout.startswith("Usage: ")) == (0, True), args


@pytest.mark.parametrize(
    ("encoding", "shown"),
    [
        ("utf-8", "grün → \udcff".encode(errors="surrogateescape")),
        ("latin-1", b"gr\xfcn \\u2192 \\udcff"),
        ("ascii", b"gr\\xfcn \\u2192 \\udcff"),
    ],
)
def test_data_that_the_terminal_cannot_show_is_escaped(encoding: str, shown: bytes) -> None:
    """A name from elsewhere does not crash a command where the locale is old; where it is UTF-8, a
    file's name keeps its bytes.
    """
    code = (
        "import stead; stead.cli.main.run = lambda _: print('gr\\xfcn \\u2192 \\udcff'); "
        "stead.main(['pkg'])"
    )
    env = {**os.environ, "PYTHONIOENCODING": encoding}
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, timeout=60, check=True, env=env
    )
    assert done.stdout.strip() == shown


@pytest.mark.parametrize("size", [1, 5000])
def test_output_that_cannot_be_written_at_the_end_is_a_failure(
    size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python drops text that is larger than the stream's buffer at the first failure, so a second
    flush succeeds.
    """
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    full = "os.dup2(os.open('/dev/full', os.O_WRONLY), 1)"
    done = python(
        f"import os, stead; {full}; stead.cli.main.run = lambda _: print('a' * {size}) or 0; "
        "stead.main()"
    )
    assert (done.returncode, "No space left" in done.stderr) == (120, True)


def test_a_reader_that_has_exited_before_the_end_is_no_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    done = python(
        "import os, stead; r, w = os.pipe(); os.dup2(w, 1); os.close(r); "
        "stead.cli.main.run = lambda _: print('a') or 0; stead.main()"
    )
    assert (done.returncode, done.stderr) == (141, "")


def test_an_error_shows_the_thing_the_cause_and_the_next_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Nobody reads a traceback at three in the morning."""
    refuse(
        monkeypatch,
        NotFoundError("package core/x", "is not installed", next="stead pkg install core/x"),
    )
    with pytest.raises(SystemExit) as stop:
        stead.main(["pkg", "list"])
    assert stop.value.code == 5
    assert (
        capsys.readouterr().err
        == "error: package core/x: is not installed\n  next: stead pkg install core/x\n"
    )


def test_an_error_is_json_when_json_was_asked_for(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A script that reads JSON can read the failure too."""
    refuse(monkeypatch, NotFoundError("package core/x", "is not installed"))
    monkeypatch.setattr(sys, "argv", ["stead", "pkg", "list", "--json"])
    with pytest.raises(SystemExit):
        stead.main(["pkg", "list", "--json"])
    assert json.loads(capsys.readouterr().err)["error"] == "NotFoundError"


def test_a_bug_is_reported_with_its_traceback(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A bug is not a user error: exit code 70."""
    refuse(monkeypatch, ZeroDivisionError("planted"))
    with pytest.raises(SystemExit) as stop:
        stead.main(["pkg", "list"])
    assert stop.value.code == EXIT_BUG
    shown = capsys.readouterr().err
    assert "planted" in shown
    assert "unexpected error in stead" in shown


@pytest.mark.parametrize(
    ("number", "code"),
    [
        (errno.EACCES, 9),
        (errno.ENOSPC, 9),
        (errno.EIO, 9),
        (errno.ENOENT, EXIT_BUG),
        (errno.EBADF, EXIT_BUG),
    ],
)
def test_errors_of_the_file_system_are_no_bugs(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], number: int, code: int
) -> None:
    """`stead plan check /root/x` as another user is a user error; a missing file of Stead's own is
    a bug.
    """
    refuse(monkeypatch, OSError(number, os.strerror(number), "/somewhere/x"))
    with pytest.raises(SystemExit) as stop:
        stead.main(["pkg", "list"])
    assert stop.value.code == code
    shown = capsys.readouterr().err
    assert "/somewhere/x" in shown
    assert ("Traceback" in shown) == (code == EXIT_BUG)


@pytest.mark.parametrize("error", [KeyboardInterrupt(), EOFError()])
def test_an_interrupt_ends_the_line_and_the_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], error: BaseException
) -> None:
    refuse(monkeypatch, error)
    assert (stead.run(["pkg", "list"]), capsys.readouterr().err) == (130, "\n")


@pytest.mark.parametrize("words", ["pkg list --json", "--help"])
def test_a_reader_that_has_ended_gets_no_message(words: str, tmp_path: Path) -> None:
    """`stead … | head`."""
    reader, writer = os.pipe()
    os.close(reader)
    env = {**os.environ, "STEAD_ROOT": str(tmp_path)}
    with open(writer, "wb") as pipe:
        done = subprocess.run(
            [forked.STEAD, *words.split()],
            stdout=pipe,
            stderr=subprocess.PIPE,
            env=env,
            timeout=60,
            check=False,
        )
    assert (done.returncode, done.stderr) == (141, b"")


def refuse(monkeypatch: pytest.MonkeyPatch, error: BaseException) -> None:
    @click.command()
    @click.option("--json", is_flag=True, expose_value=False)
    def planted() -> None:
        raise error

    monkeypatch.setattr("stead.cli.index.load", lambda _name: planted)


def test_exit_codes_are_documented_and_distinct() -> None:
    """steadlib/errors.py, docs/reference/environment.md and the classes have the same codes."""
    families = SteadError.__subclasses__()
    codes = {family.exit_code for family in families}
    assert len(codes) == len(families)
    document = importlib.import_module("steadlib.errors").__doc__ or ""
    reference = (PROJECT / "docs/reference/environment.md").read_text()
    for family in families:
        assert f"{family.__name__}" in document
        assert f"| {family.exit_code} |" in reference, (
            f"exit code {family.exit_code} is not in the table"
        )


def test_a_wrong_value_of_a_variable_is_reported_with_its_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Who has not typed `--format` does not find it in the command."""
    monkeypatch.setenv("STEAD_FORMAT", "JSON")
    assert stead.run(["svc", "status"]) == 2
    assert "STEAD_FORMAT: 'JSON' is not 'habitat'" in capsys.readouterr().err
    assert stead.run(["svc", "status", "--format", "JSON"]) == 2
    assert "'--format'" in capsys.readouterr().err


@pytest.mark.parametrize(
    "code", [*ErrorCode, *(family.error_code for family in SteadError.__subclasses__())]
)
def test_an_error_code_is_documented_and_survives_the_control_socket(code):
    assert f"`{code}`" in (PROJECT / "docs/reference/environment.md").read_text()
    assert (
        error_from_wire(error_to_wire(NotFoundError("a", "b", error_code=code))).error_code == code
    )


@pytest.mark.parametrize("name", stead.VERBS)
def test_a_command_function_accepts_each_of_its_options(name):
    """Click passes options by name, so a renamed parameter would fail only at run time."""
    command = stead.load(name)
    options = {parameter.name: None for parameter in command.params if parameter.expose_value}
    inspect.signature(command.callback).bind_partial(**options)
