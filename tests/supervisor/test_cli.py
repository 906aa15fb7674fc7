"""End-to-end tests for the `sup`, `svc`, `config` and `file` commands with a real supervisor.

Exit codes: 2 is a usage error, 3 invalid input, 5 not found, 6 a conflict, 7 unavailable, 9
permission denied, and 11 a failed service.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.linux.account import can_switch_user, find_missing_account_error
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

WEB = "t/web/1.0/20260101000000"


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSupervisor]:
    root = Root(tmp_path_factory.mktemp("cli") / "root")
    install_package(root, WEB, files={"hooks/init": "#!/bin/sh\necho initialised\n"})
    with run_supervisor(root, WEB) as supervisor:
        supervisor.until_listed("web", "ready")
        yield supervisor


@pytest.mark.slow
def test_sup_run_loads_package_given_as_argument(host: RealSupervisor) -> None:
    result = stead(host.root, "svc", "status", "--json")
    (row,) = json.loads(result.stdout)
    assert (row["service"], row["release"], row["state"], row["ready"]) == (
        "web",
        WEB,
        "ready",
        True,
    )
    assert row["ident"] == WEB


@pytest.mark.slow
def test_second_supervisor_for_same_root_is_refused(host: RealSupervisor) -> None:
    result = stead(host.root, "sup", "run")
    assert (result.returncode, "is already running" in result.stderr) == (6, True)


@pytest.mark.slow
def test_status_shows_reason_for_state(host: RealSupervisor) -> None:
    result = stead(host.root, "svc", "status", "web")
    assert result.returncode == 0
    assert "ready: readiness probe passed" in result.stdout
    assert stead(host.root, "svc", "status", "nobody").returncode == 5
    status = json.loads(stead(host.root, "sup", "status", "--json").stdout)
    assert (status["services"], status["ready"]) == (1, 1)


@pytest.mark.slow
def test_logs_shows_service_and_hook_output(host: RealSupervisor) -> None:
    assert "hello from" in stead(host.root, "svc", "logs", "web").stdout
    assert "initialised" in stead(host.root, "svc", "logs", "web", "--hook", "init").stdout
    assert stead(host.root, "svc", "logs", "web", "--hook", "post-stop").returncode == 5
    assert stead(host.root, "svc", "logs", "other").returncode == 5


@pytest.mark.slow
def test_config_is_applied_from_standard_input_and_shown(host: RealSupervisor) -> None:
    dry_run = stead(
        host.root, "config", "apply", "web.default", "1", "--dry-run", stdin='word = "dry"\n'
    )
    assert (dry_run.returncode, dry_run.stdout) == (0, 'web  word: "first" → "dry"\n')
    result = stead(
        host.root, "config", "apply", "web.default", "1", "-", "--json", stdin='word = "cli"\n'
    )
    assert json.loads(result.stdout)["effects"][0]["effect"] == "restart"
    # Version 1 is taken, so the error suggests version 2.
    repeated = stead(host.root, "config", "apply", "web.default", "1", stdin='word = "cli"\n')
    assert (repeated.returncode, "as version 2" in repeated.stderr) == (6, True)
    shown = stead(host.root, "config", "show", "web", "--origins")
    assert "word\tcli\tversion 1 of web.default" in shown.stdout
    assert 'word = "cli"' in stead(host.root, "config", "show", "web.default").stdout
    assert stead(host.root, "config", "show", "other.default").returncode == 5
    assert (
        '"cli" → "typed words"'
        in stead(host.root, "config", "apply", "web", "word=typed words", "--dry-run").stdout
    )
    # Assignments and a file cannot be combined.
    assert stead(host.root, "config", "apply", "web", "word=a", "b.toml").returncode == 2


@pytest.mark.slow
def test_config_is_merged_explained_compared_and_reverted(
    host: RealSupervisor, tmp_path: Path
) -> None:
    file = tmp_path / "change.toml"
    file.write_text('stubborn = true\npassword = "hunter2"\n')
    for text in ('word = "one"\n', 'word = "two"\n'):
        result = stead(host.root, "config", "apply", "web.blue", "-m", "a try", stdin=text)
        assert (result.returncode, "no service is running in web.blue" in result.stderr) == (
            0,
            True,
        ), result.stderr
    result = stead(host.root, "config", "apply", "web.blue", str(file))
    assert "version 3 of web.blue is applied" in result.stderr
    assert (
        "nothing to change: web.blue remains at version 3"
        in stead(host.root, "config", "apply", "web.blue", str(file)).stderr
    )
    assert (
        # The current version is 3, so expecting 2 is a conflict.
        stead(host.root, "config", "apply", "web.blue", "--expect", "2", stdin="a = 1").returncode
        == 6
    )
    assert stead(host.root, "config", "apply", "web.blue", "two", "three").returncode == 2
    assert (
        stead(host.root, "config", "apply", "web.blue", "--replace", "--unset", "word").returncode
        == 2
    )
    assert stead(host.root, "config", "apply", "web.blue", "--unset", "password").returncode == 0
    # The history lists the newest version first. `why` is the message given with -m.
    rows = json.loads(stead(host.root, "config", "history", "web.blue", "--json").stdout)["rows"]
    assert [(row["version"], row["why"], row["changed"]) for row in rows] == [
        (4, "", ["password"]),
        (3, "", ["password", "stubborn"]),
        (2, "a try", ["word"]),
        (1, "a try", ["word"]),
    ]
    assert "a try" in stead(host.root, "config", "history", "web.blue").stdout
    diff = stead(host.root, "config", "diff", "web.blue", "1", "2")
    assert (diff.stdout, "the package is not known on this host" in diff.stderr) == (
        'word: "one" → "two"\n',
        True,
    )
    assert stead(host.root, "config", "diff", "web.blue", "1", "2", "3").returncode == 2
    assert stead(host.root, "config", "diff", "web.blue", "9").returncode == 5
    assert (
        "version 5 of web.blue is applied"
        in stead(host.root, "config", "revert", "web.blue", "1").stderr
    )
    assert stead(host.root, "config", "show", "web.blue", "--effective").stdout == 'word = "one"\n'
    explanation = stead(host.root, "config", "show", "web.blue", "--why", "word").stdout
    assert explanation == 'version 5 of web.blue\t"one"\twins\n'
    assert stead(host.root, "config", "show", "web.blue", "--why", "wrod").returncode == 5


@pytest.mark.slow
def test_files_are_uploaded_listed_and_removed(host: RealSupervisor, tmp_path: Path) -> None:
    file = tmp_path / "list.txt"
    file.write_text("a\n")
    delivered_file = host.root.service("web") / "files" / "list.txt"
    result = stead(host.root, "file", "upload", "web.default", str(file))
    assert (
        result.returncode,
        "list.txt of web.default is version 1, 2 bytes" in result.stderr,
    ) == (
        0,
        True,
    ), result.stderr
    host.until("the file is delivered", delivered_file.exists)
    assert (
        "nothing to change" in stead(host.root, "file", "upload", "web.default", str(file)).stderr
    )
    # An explicit version must be newer than the file's current one.
    assert stead(host.root, "file", "upload", "web.default", "1", str(file)).returncode == 6
    assert (
        stead(
            host.root, "file", "upload", "web.default", "7", str(file), "--name", "other.txt"
        ).returncode
        == 0
    )
    rows = json.loads(stead(host.root, "file", "list", "web.default", "--json").stdout)["rows"]
    assert [(row["name"], row["version"], row["size"]) for row in rows] == [
        ("list.txt", 1, 2),
        ("other.txt", 7, 2),
    ]
    assert stead(host.root, "file", "list", "web.default").stdout.startswith("list.txt\t1\t2\t")
    for name in ("list.txt", "other.txt"):
        assert stead(host.root, "file", "remove", "web.default", name).returncode == 0
    host.until("the file is removed", lambda: not delivered_file.exists())
    assert stead(host.root, "file", "remove", "web.default", "list.txt").returncode == 5


@pytest.mark.parametrize(
    "arguments",
    [
        ["--name", "../x"],
        ["--name", ".x"],
        ["--name", "a/b"],
        ["--name", ""],
        ["--name", "x" * 129],  # Too long.
    ],
)
def test_file_name_is_validated_before_contacting_supervisor(
    tmp_path: Path, arguments: list[str]
) -> None:
    (tmp_path / "x").write_text("")
    result = stead(Root(tmp_path), "file", "upload", "web.default", str(tmp_path / "x"), *arguments)
    assert result.returncode == 3
    assert "file name" in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.slow
def test_stop_and_start_wait_for_the_result(host: RealSupervisor) -> None:
    assert json.loads(stead(host.root, "svc", "stop", "t/web", "--json").stdout)["state"] == "down"
    assert host.service_status("web")["state"] == "down"
    started = stead(host.root, "svc", "start", "web")
    assert (started.returncode, started.stdout, started.stderr.splitlines()[-1]) == (
        0,
        "",
        "web: ready: readiness probe passed: the probe command exited with code 0",
    )
    assert host.service_status("web")["state"] == "ready"
    repeated = stead(host.root, "svc", "load", "t/web")
    assert (repeated.returncode, "--force" in repeated.stderr) == (6, True)


@pytest.mark.parametrize(
    "command",
    ["svc status", "svc stop web", "config show web", "sup term", "svc load t/web", "sup status"],
)
def test_without_a_supervisor_the_command_says_how_to_start_one(
    tmp_path: Path, command: str
) -> None:
    result = stead(Root(tmp_path), *command.split())
    assert result.returncode == 7
    assert f"stead sup run --root {tmp_path}" in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize(
    "command",
    [
        "sup run --update-period 0",
        "sup run --service-min-backoff-period 9 --service-max-backoff-period 1",
        "svc load x/y -s gradual",
    ],
)
def test_values_out_of_range_are_usage_errors(tmp_path: Path, command: str) -> None:
    result = stead(Root(tmp_path), *command.split())
    assert result.returncode == 2
    assert "Traceback" not in result.stderr


@pytest.mark.skipif(not can_switch_user(), reason="requires permission to switch users")
def test_missing_service_user_error_suggests_applicable_commands(tmp_path: Path) -> None:
    """`sup run IDENT` accepts --own-user, but `svc load` does not."""
    install_package(Root(tmp_path), WEB, metafiles={"SVC_USER": "no-such-user"})
    result = stead(Root(tmp_path), "sup", "run", "t/web")
    assert result.returncode == 11, result.stderr
    assert "stead sup run t/web --own-user" in result.stderr
    assert "useradd" in result.stderr
    # This warning appears only if the machine lacks the default service account `hab`.
    assert ("packages without a user run as root" in result.stderr) == (
        find_missing_account_error("hab", "hab") is not None
    )


@pytest.mark.skipif(
    os.getuid() == 0 and not shutil.which("setpriv"),
    reason="root needs setpriv to drop its permission to read any file",
)
def test_unreadable_log_is_reported_as_permission_error(tmp_path: Path) -> None:
    """The log may belong to another user's service, so the error names the file."""
    log = Root(tmp_path).service("web") / "logs" / "run.log"
    log.parent.mkdir(parents=True)
    log.write_text("secret\n")
    log.chmod(0)
    drop_capabilities = (
        ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--ambient-caps=-all"]
        if os.getuid() == 0
        else []
    )
    result = subprocess.run(
        [*drop_capabilities, STEAD, "svc", "logs", "web", "--root", str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (result.returncode, result.stdout) == (9, ""), result.stderr
    assert f"{log}: permission denied" in result.stderr
