"""Tests of the `stead` entry point: command lookup, lazy imports and error reporting.

`stead.VERBS` lists the commands, such as "pkg install", and `stead.GROUPS` lists their groups.
"""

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
EXIT_USAGE = 2
EXIT_NOT_FOUND = 5
EXIT_UNAVAILABLE = 7
EXIT_STORAGE = 9
EXIT_FLUSH_FAILED = 120  # Python uses this code if it cannot flush stdout at exit.
EXIT_BROKEN_PIPE = 141  # 128 + SIGPIPE


def run_python(code: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False
    )


def test_every_command_loads_and_has_help_text() -> None:
    for name in stead.VERBS:
        command = stead.load(name)
        assert isinstance(command, click.Command), name
        assert command.help, name


def test_every_command_that_prints_data_accepts_json_option() -> None:
    """The exceptions are commands that only perform an action or run another program."""
    commands_without_json = {
        "agent",
        "database dump",
        "database host-relay",
        "database host-shell",
        "database shell",
        "fleet database dump",
        "fleet database shell",
        "fleet run",
        "fleet schema",  # It always prints JSON.
        "help",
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
        if name in commands_without_json:
            assert "--json" not in options, name
        else:
            assert "--json" in options, name


def test_every_group_has_commands_and_every_command_has_group() -> None:
    """An empty group or a command in an unknown group would be unreachable."""
    for group in stead.GROUPS:
        assert any(verb.startswith(group) for verb in stead.VERBS), group
    for verb in stead.VERBS:
        assert " ".join(verb.split()[:-1]) in stead.GROUPS, verb


def test_version_is_the_same_without_the_parser() -> None:
    result = run_python(
        "import sys; sys.modules['click'] = None; sys.argv[1:] = ['--version']; "
        "import stead; stead.main()"
    )
    assert result.returncode == 0, result.stderr
    assert result.stdout == run_python("import stead; stead.main(['--version'])").stdout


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
    result = run_python(code)
    assert "Error" not in result.stderr.replace("Usage", ""), result.stderr
    assert result.returncode in (0, EXIT_USAGE)


@pytest.mark.parametrize(
    "command_line",
    [
        "svc status",
        "svc load a/b",
        "ring status",
        "rollout status",
        "config show web",
        "sup status",
    ],
)
def test_supervisor_client_commands_avoid_slow_imports(command_line: str, tmp_path: Path) -> None:
    """These commands run often, and importing asyncio would take a third of their startup time."""
    code = f"""
import sys, stead
try:
    stead.main({command_line.split()!r} + ["--root", {str(tmp_path)!r}])
finally:
    assert not (heavy := {{"asyncio", "aiohttp", "importlib.metadata"}} & set(sys.modules)), heavy
"""
    result = run_python(code)
    assert result.returncode == EXIT_UNAVAILABLE, result.stderr
    assert "is not running" in result.stderr


@pytest.fixture(scope="module")
def workspace(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with a Stead root, a signing key, and the built package bench/app."""
    home = tmp_path_factory.mktemp("small")
    env = {**os.environ, "STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
    for command_line in (
        "origin key generate bench",
        "plan init app",
        "pkg build app --release 20240101000000",
    ):
        result = forked.stead(*command_line.split(), env=env, cwd=home)
        assert result.returncode == 0, result.stderr
    return home


@pytest.mark.slow
def test_build_reports_enospc_on_stdout(workspace: Path) -> None:
    code = f"""
import os, stead
os.environ.update(STEAD_ROOT={str(workspace / "root")!r}, STEAD_ORIGIN="bench")
os.dup2(os.open("/dev/full", os.O_WRONLY), 1)
stead.main(["pkg", "build", {str(workspace / "app")!r}, "--results", {str(workspace / "other")!r}])
"""
    result = run_python(code)
    # Exit code 9 is a storage error.
    assert (result.returncode, "error: standard output: no space left" in result.stderr) == (
        9,
        True,
    ), result.stderr


@pytest.mark.parametrize(
    "command_line",
    [
        "plan check app",
        "pkg build app",
        "pkg install results/bench-app-0.1.0-20240101000000-x86_64-linux.hart",
        "pkg list",
    ],
)
def test_local_command_imports_no_server_modules(workspace: Path, command_line: str) -> None:
    """Importing any of these modules would double the command's run time."""
    heavy = {"aiohttp", "botocore", "depot.server", "supervisor"}
    code = f"""
import os, sys, stead
os.environ.update(STEAD_ROOT={str(workspace / "root")!r}, STEAD_ORIGIN="bench")
os.chdir({str(workspace)!r})
try:
    stead.main({command_line.split()!r})
finally:
    assert not (needless := {heavy} & set(sys.modules)), needless
"""
    result = run_python(code)
    assert result.returncode == 0, result.stderr


def test_sup_run_imports_neither_daemon_nor_aws_client(tmp_path: Path) -> None:
    """The command only validates its options and then calls exec.

    Unnecessary imports would slow down hosts that start together and share CPUs.
    """
    code = f"""
import os, sys, stead
os.execve = lambda *_: print({{"steadlib.clouds.aws.client", "supervisor.daemon"}} & set(sys.modules))
stead.main(["sup", "run", "--root={tmp_path}", "--join=ec2:tag:ring=prod", "--join=dns:ring.example.org"])
"""  # noqa: E501
    result = run_python(code)
    assert (result.returncode, result.stdout) == (0, "set()\n"), result.stderr


def test_depot_imports_jinja2_lazily() -> None:
    """Jinja2 uses 2 MB of memory, and many depots never serve a web page."""
    result = run_python("import sys, depot.server.app; print('jinja2' in sys.modules)")
    assert (result.returncode, result.stdout) == (0, "False\n"), result.stderr


def test_supervisor_imports_http_libraries_lazily() -> None:
    """These imports would take a third of the startup time.

    After a crash, services are unsupervised during that time.
    """
    lazy_modules = {"aiohttp", "click", "jinja2", "prometheus_client", "rich"}
    result = run_python(f"import sys, supervisor.run; print({lazy_modules} & set(sys.modules))")
    assert (result.returncode, result.stdout) == (0, "set()\n"), result.stderr


def test_misspelled_command_suggests_closest_match() -> None:
    result = forked.stead("pkg", "instal")
    assert result.returncode == EXIT_USAGE
    assert "did you mean `stead pkg install`?" in result.stderr


@pytest.mark.parametrize(
    ("line", "message"),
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
def test_habitat_command_suggests_stead_equivalent(line: str, message: str) -> None:
    result = forked.stead(*line.split())
    assert result.returncode == EXIT_USAGE
    assert message in result.stderr


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("svc load me/web --own-user", "it is an option of `stead sup run`"),
        ("svc start web --strategy at-once", "it is an option of `stead svc load`"),
        ("pkg list --create-channel", "it is an option of `stead pkg promote`"),
        ("svc upgrade web", "`stead rollout start GROUP`"),
        ("depot stop", "stop its process"),
    ],
)
def test_misplaced_option_or_command_points_to_correct_command(line: str, message: str) -> None:
    result = forked.stead(*line.split())
    assert result.returncode == EXIT_USAGE, result.stderr
    assert message in result.stderr


def test_usage_error_is_json_with_json_option() -> None:
    """Scripts should have to parse only one error format."""
    for line in (
        "pkg list --nope --json",
        "pkg path --json",
        "svc frobnicate --json",
        "sup status --wait soon --json",
    ):
        result = forked.stead(*line.split())
        assert result.returncode == EXIT_USAGE, line
        assert json.loads(result.stderr)["exit_code"] == EXIT_USAGE, line
        assert result.stdout == "", line


def test_short_help_option_works_at_every_level() -> None:
    """Chef Habitat also accepts `-h`."""
    for args in (["-h"], ["pkg", "-h"], ["pkg", "list", "-h"]):
        result = forked.stead(*args)
        assert result.returncode == 0, args
        assert result.stdout.startswith("Usage: "), args


@pytest.mark.parametrize(
    ("encoding", "expected"),
    [
        ("utf-8", "grün → \udcff".encode(errors="surrogateescape")),
        ("latin-1", b"gr\xfcn \\u2192 \\udcff"),
        ("ascii", b"gr\\xfcn \\u2192 \\udcff"),
    ],
)
def test_unencodable_output_is_escaped(encoding: str, expected: bytes) -> None:
    """A legacy locale must not crash a command. With UTF-8, file names keep their raw bytes."""
    code = (
        "import stead.cli.main; stead.cli.main.run = lambda _: print('gr\\xfcn \\u2192 \\udcff'); "
        "stead.main(['pkg'])"
    )
    env = {**os.environ, "PYTHONIOENCODING": encoding}
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, timeout=60, check=True, env=env
    )
    assert result.stdout.strip() == expected


@pytest.mark.parametrize("size", [1, 5000])
def test_failed_final_flush_is_an_error(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The failure must be detected on the first flush.

    Python then discards text that exceeds the stream's buffer, so a second flush succeeds.
    """
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    full = "os.dup2(os.open('/dev/full', os.O_WRONLY), 1)"
    result = run_python(
        f"import os, stead.cli.main; {full}; "
        f"stead.cli.main.run = lambda _: print('a' * {size}) or 0; stead.main()"
    )
    assert result.returncode == EXIT_FLUSH_FAILED
    assert "No space left" in result.stderr


def test_broken_pipe_at_final_flush_exits_silently(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    result = run_python(
        "import os, stead.cli.main; r, w = os.pipe(); os.dup2(w, 1); os.close(r); "
        "stead.cli.main.run = lambda _: print('a') or 0; stead.main()"
    )
    assert (result.returncode, result.stderr) == (EXIT_BROKEN_PIPE, "")


def test_error_shows_subject_cause_and_suggested_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """An expected error is printed without a traceback."""
    make_commands_raise(
        monkeypatch,
        NotFoundError("package core/x", "is not installed", next="stead pkg install core/x"),
    )
    with pytest.raises(SystemExit) as exit_info:
        stead.main(["pkg", "list"])
    assert exit_info.value.code == EXIT_NOT_FOUND
    assert (
        capsys.readouterr().err
        == "error: package core/x is not installed\n  next: stead pkg install core/x\n"
    )


def test_error_is_json_with_json_option(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    make_commands_raise(monkeypatch, NotFoundError("package core/x", "is not installed"))
    monkeypatch.setattr(sys, "argv", ["stead", "pkg", "list", "--json"])
    with pytest.raises(SystemExit):
        stead.main(["pkg", "list", "--json"])
    assert json.loads(capsys.readouterr().err)["error"] == "NotFoundError"


def test_a_bug_is_reported_with_its_traceback(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """An unexpected exception has its own exit code, which distinguishes it from a user error."""
    make_commands_raise(monkeypatch, ZeroDivisionError("planted"))
    with pytest.raises(SystemExit) as exit_info:
        stead.main(["pkg", "list"])
    assert exit_info.value.code == EXIT_BUG
    stderr = capsys.readouterr().err
    assert "planted" in stderr
    assert "unexpected error in stead" in stderr


@pytest.mark.parametrize(
    ("number", "code"),
    [
        (errno.EACCES, EXIT_STORAGE),
        (errno.ENOSPC, EXIT_STORAGE),
        (errno.EIO, EXIT_STORAGE),
        (errno.ENOENT, EXIT_BUG),
        (errno.EBADF, EXIT_BUG),
    ],
)
def test_os_error_is_classified_as_storage_error_or_bug(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], number: int, code: int
) -> None:
    """A denied permission or a failing disk is not a bug, but a missing internal file is."""
    make_commands_raise(monkeypatch, OSError(number, os.strerror(number), "/somewhere/x"))
    with pytest.raises(SystemExit) as exit_info:
        stead.main(["pkg", "list"])
    assert exit_info.value.code == code
    stderr = capsys.readouterr().err
    assert "/somewhere/x" in stderr
    assert ("Traceback" in stderr) == (code == EXIT_BUG)


@pytest.mark.parametrize("error", [KeyboardInterrupt(), EOFError()])
def test_interrupt_prints_newline_and_exits_with_130(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], error: BaseException
) -> None:
    make_commands_raise(monkeypatch, error)
    assert (stead.run(["pkg", "list"]), capsys.readouterr().err) == (130, "\n")


@pytest.mark.parametrize("command_line", ["pkg list --json", "--help"])
def test_closed_stdout_pipe_exits_silently(command_line: str, tmp_path: Path) -> None:
    """This happens in a pipeline such as `stead pkg list | head`."""
    reader, writer = os.pipe()
    os.close(reader)
    env = {**os.environ, "STEAD_ROOT": str(tmp_path)}
    with open(writer, "wb") as pipe:
        result = subprocess.run(
            [forked.STEAD, *command_line.split()],
            stdout=pipe,
            stderr=subprocess.PIPE,
            env=env,
            timeout=60,
            check=False,
        )
    assert (result.returncode, result.stderr) == (EXIT_BROKEN_PIPE, b"")


def make_commands_raise(monkeypatch: pytest.MonkeyPatch, error: BaseException) -> None:
    @click.command()
    @click.option("--json", is_flag=True, expose_value=False)
    def failing_command() -> None:
        raise error

    monkeypatch.setattr("stead.cli.index.load", lambda _name: failing_command)


def test_exit_codes_are_documented_and_distinct() -> None:
    """steadlib/errors.py, docs/reference/environment.md and the classes have the same codes."""
    error_classes = SteadError.__subclasses__()
    codes = {error_class.exit_code for error_class in error_classes}
    assert len(codes) == len(error_classes)
    document = importlib.import_module("steadlib.errors").__doc__ or ""
    reference = (PROJECT / "docs/reference/environment.md").read_text()
    for error_class in error_classes:
        assert f"{error_class.__name__}" in document
        assert f"| {error_class.exit_code} |" in reference, (
            f"exit code {error_class.exit_code} is not in the table"
        )


def test_invalid_environment_variable_is_reported_by_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """An error about `--format` would confuse a user who did not pass that option."""
    monkeypatch.setenv("STEAD_FORMAT", "JSON")
    assert stead.run(["svc", "status"]) == EXIT_USAGE
    assert "STEAD_FORMAT: 'JSON' is not 'habitat'" in capsys.readouterr().err
    assert stead.run(["svc", "status", "--format", "JSON"]) == EXIT_USAGE
    assert "'--format'" in capsys.readouterr().err


@pytest.mark.parametrize(
    "code", [*ErrorCode, *(error_class.error_code for error_class in SteadError.__subclasses__())]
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
