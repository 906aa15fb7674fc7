"""Tests of the output and exit codes of `stead svc`, mostly against a simulated supervisor.

The exit codes are 3 (invalid input), 5 (not found), 6 (conflict), 11 (service failed) and 12 (check
failed).
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import SteadError
from supervisor.api.commands.services.svc_wait import SLOW_START_S
from supervisor.base.control.progress import WarningEvent, get_event
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.supervisor.real_supervisor import (
    SERVICE_TOML,
    RealSupervisor,
    install_package,
    run_supervisor,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

CRASH = "#!/bin/sh\necho no route to the database >&2; exit 3\n"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    """Install four services: working, crashing, hanging in its init hook, and unhealthy."""
    root = Root(tmp_path / "root")
    install_package(root, "t/good/1.0/20260101000000")
    install_package(root, "t/crash/1.0/20260101000000", files={"hooks/run": CRASH})
    install_package(
        root, "t/hang/1.0/20260101000000", files={"hooks/init": "#!/bin/sh\nsleep 1000\n"}
    )
    sick = "[health]\nexec = 'exit 2'\ninterval_s = 0.1\nfailures = 1\n"
    install_package(root, "t/sick/1.0/20260101000000", files={"service.toml": SERVICE_TOML + sick})
    return root


@pytest.fixture
def host(root: Root) -> Iterator[SimulatedSupervisor]:
    with simulated(root) as supervisor:
        supervisor.load("t/good")
        yield supervisor


@pytest.fixture
def real_host(root: Root) -> Iterator[RealSupervisor]:
    with run_supervisor(root) as supervisor:
        supervisor.load("t/good")
        yield supervisor


@pytest.fixture
def crashing_host(host: SimulatedSupervisor) -> SimulatedSupervisor:
    host.load("t/crash", wait_s=0)
    host.until_state("crash", "crash-looping")
    return host


def test_waiting_for_a_crash_looping_service_fails_with_the_reason(
    crashing_host: SimulatedSupervisor,
) -> None:
    for arguments in (["crash"], []):
        result = crashing_host.stead("svc", "status", *arguments, "--wait", "30")
        assert result.returncode == 11, result.stderr
        assert "bug" not in result.stderr  # It is not reported as an internal error.
        assert "exited with code 3" in result.stderr
        assert "next: stead svc logs crash" in result.stderr
    result = crashing_host.stead("svc", "status", "good", "--wait", "30")
    assert result.returncode == 0


def test_wait_reports_every_service_that_is_not_ready(crashing_host: SimulatedSupervisor) -> None:
    crashing_host.load("t/hang", wait_s=0)
    result = crashing_host.stead("svc", "status", "--wait", "1")
    assert result.returncode == 11
    assert "service crash " in result.stderr
    assert "service hang " in result.stderr
    crashing_host.send_command("unload", name="hang")


def test_wait_skips_stopped_services(host: SimulatedSupervisor) -> None:
    """Waiting for a stopped service by name fails immediately and explains how to start it."""
    host.load("t/hang", wait_s=0)
    host.send_command("stop", name="hang")
    assert host.stead("svc", "status", "--wait", "60").returncode == 0
    result = host.stead("svc", "status", "hang", "--wait", "600")
    assert (result.returncode, "stead svc start hang" in result.stderr) == (11, True)
    host.send_command("unload", name="hang")


def test_check_exits_with_12_if_a_running_service_is_unhealthy(host: SimulatedSupervisor) -> None:
    assert host.stead("svc", "status", "--check").returncode == 0
    host.load("t/sick")
    host.until(
        "the service is unhealthy", lambda: host.service_status("sick")["health"] == "unhealthy"
    )
    result = host.stead("svc", "status", "--check")
    assert result.returncode == 12
    assert result.stdout.count("\n") == 2  # One line per service.
    assert "sick: unhealthy: " in result.stderr, "monitoring systems display stderr"
    assert host.stead("svc", "status", "good", "--check").returncode == 0
    result = host.stead("svc", "status", "sick", "--check", "--json")
    assert (result.returncode, json.loads(result.stdout)[0]["health"]) == (12, "unhealthy")
    host.send_command("stop", name="sick")
    assert host.stead("svc", "status", "--check").returncode == 0
    host.send_command("unload", name="sick")


def test_check_prints_the_status_even_after_a_failed_wait(
    crashing_host: SimulatedSupervisor,
) -> None:
    result = crashing_host.stead("svc", "status", "--wait", "30", "--check", "--json")
    assert result.returncode == 12
    assert {row["service"] for row in json.loads(result.stdout)} == {"good", "crash"}


def test_unreadable_spec_is_listed_and_fails_the_check(host: SimulatedSupervisor) -> None:
    """`svc status NAME` reports it as not found, because no service was created from it."""
    spec = host.root.sup / "specs" / "lost.spec"
    spec.write_text('ident = "t/lo')
    host.until(
        "the spec is listed",
        lambda: "lost" in {row["service"] for row in host.send_command("status")},
    )
    row = host.service_status("lost")
    assert (row["state"], "lost.spec" in row["because"]) == ("invalid-spec", True)
    assert set(row) <= set(host.service_status("good"))
    result = host.stead("svc", "status", "--check")
    assert (result.returncode, "lost\t" in result.stdout) == (12, True)
    assert host.stead("svc", "status", "lost").returncode == 5
    assert host.stead("svc", "unload", "lost").returncode == 0
    host.until(
        "the spec is no longer listed",
        lambda: "lost" not in {row["service"] for row in host.send_command("status")},
    )


def test_misspelled_service_name_gets_a_suggestion(host: SimulatedSupervisor) -> None:
    for command in ("status", "stop", "start", "unload", "restart"):
        result = host.stead("svc", command, "god")
        assert (result.returncode, "did you mean good?" in result.stderr) == (5, True), (
            result.stderr
        )


def test_check_succeeds_without_a_specs_directory(tmp_path: Path) -> None:
    with simulated(Root(tmp_path / "root")) as host:
        assert not host.settings.specs_dir.exists()
        assert host.stead("svc", "status", "--check").returncode == 0


def test_restart_starts_a_new_process_of_the_same_release(host: SimulatedSupervisor) -> None:
    """The old process is terminated first, and the command returns when the new one is ready."""
    before = host.service_status("good")
    install_package(host.root, "t/good/1.1/20260102000000")
    result = host.stead("svc", "restart", "good")
    after = host.service_status("good")
    assert (result.returncode, result.stdout) == (0, ""), result.stderr
    assert result.stderr.splitlines()[-1].startswith("good: ready: ")
    assert (after["state"], after["release"]) == ("ready", before["release"])
    assert after["pid"] != before["pid"]
    assert host.recorded_events("good")[-2:] == ["term", "start first"]
    assert any("stead svc restart" in line["because"] for line in after["why"])


def test_restart_of_a_crashing_service_fails_with_the_reason(
    crashing_host: SimulatedSupervisor,
) -> None:
    result = crashing_host.stead("svc", "restart", "crash")
    assert (result.returncode, "exited with code 3" in result.stderr) == (11, True), result.stderr


def test_restart_does_not_wait_for_the_backoff(root: Root) -> None:
    with simulated(root, backoff=RestartBackoff(min_s=600, max_s=600)) as host:
        host.load("t/crash", wait_s=0)
        host.wait(5)
        start_count = len(host.start_times("crash"))
        host.stead("svc", "restart", "crash", "--wait", "5")
        assert len(host.start_times("crash")) > start_count


def test_restart_of_a_job_or_stopped_service_suggests_the_right_command(
    host: SimulatedSupervisor,
) -> None:
    host.load("t/crash", every="1h")
    result = host.stead("svc", "restart", "crash")
    assert (result.returncode, "next: stead svc run-once crash" in result.stderr) == (6, True), (
        result.stderr
    )
    host.send_command("unload", name="crash")
    host.load("t/hang", wait_s=0)
    host.send_command("stop", name="hang")
    result = host.stead("svc", "restart", "hang")
    assert (
        result.returncode,
        "is stopped" in result.stderr,
        "next: stead svc start hang" in result.stderr,
    ) == (6, True, True), result.stderr
    host.send_command("unload", name="hang")


def test_restart_is_refused_if_the_configuration_is_invalid(host: SimulatedSupervisor) -> None:
    """The running process keeps serving, because a new one could not start."""
    user_toml, pid = host.root.user_config("good"), host.service_status("good")["pid"]
    user_toml.parent.mkdir(parents=True, exist_ok=True)
    user_toml.write_text("port = = 1\n")
    result = host.stead("svc", "restart", "good")
    assert result.returncode == 3, result.stderr
    assert str(user_toml) in result.stderr
    assert "next: " in result.stderr
    user_toml.unlink()
    assert (host.service_status("good")["pid"], host.service_status("good")["state"]) == (
        pid,
        "ready",
    )


def test_all_named_services_are_processed_and_the_worst_exit_code_is_returned(
    host: SimulatedSupervisor,
) -> None:
    host.load("t/good", name="other")
    result = host.stead("svc", "stop", "good", "nobody", "other")
    assert result.returncode == 5
    assert [
        line.split(":")[0] for line in result.stderr.splitlines() if not line.startswith(" ")
    ] == ["good", "error", "other"]
    assert {host.service_status(name)["state"] for name in ("good", "other")} == {"down"}
    # A repeated name is processed once.
    result = host.stead("svc", "start", "good", "other", "good", "--json")
    assert [(row["service"], row["state"]) for row in json.loads(result.stdout)] == [
        ("good", "ready"),
        ("other", "ready"),
    ]
    # With --json, an unknown name gets an error row.
    result = host.stead("svc", "restart", "good", "nobody", "--json")
    first, second = json.loads(result.stdout)
    assert (result.returncode, first["state"], second["service"], second["exit_code"]) == (
        5,
        "ready",
        "nobody",
        5,
    )
    result = host.stead("svc", "unload", "other", "--json")
    assert json.loads(result.stdout)["service"] == "other", "a single name yields an object"


def test_the_running_services_of_a_bundle_are_restarted_as_one(host: SimulatedSupervisor) -> None:
    no_service_files = {
        "service.py": "",
        "hooks/run": "",
        "config/service.json": "",
        "service.toml": "",
        "default.toml": "",
    }
    text = (
        '[service.shop-a]\nident = "t/good"\n[service.shop-b]\nident = "t/good"\n'
        '[service.shop-sweep]\nident = "t/good"\nevery = "1h"\n'
    )
    install_package(
        host.root,
        "t/shop/1.0/20260101000000",
        files=no_service_files,
        metafiles={"bundle.toml": text},
    )
    host.load("t/shop")
    host.send_command("stop", name="shop-b")
    before = host.service_status("shop-a")["pid"]
    result = host.stead("svc", "restart", "shop", "--json")
    bundle = json.loads(result.stdout)
    assert (result.returncode, bundle["service"], list(bundle["services"])) == (
        0,
        "shop",
        ["shop-a"],
    )
    assert host.service_status("shop-a")["pid"] != before
    assert host.service_status("shop-b")["state"] == "down"
    assert host.stead("svc", "unload", "shop").returncode == 0


def test_why_prints_the_current_state_last(crashing_host: SimulatedSupervisor) -> None:
    """The summary goes to stdout, so that it always appears directly above the prompt."""
    for name in ("crash", "crash.default", "t/crash"):
        result = crashing_host.stead("why", name)
        *before, last = result.stdout.splitlines()
        assert (result.returncode, result.stderr) == (0, "")
        assert last.startswith("now: ")
        assert "exited with code 3" in last
        assert "no route to the database" in " ".join(before)
    result = crashing_host.stead("why", "crsh")
    assert (result.returncode, "did you mean crash?" in result.stderr) == (5, True)


def test_service_name_may_include_its_group_or_origin(host: SimulatedSupervisor) -> None:
    """Habitat's commands accept the same forms."""
    for name in ("good.default", "good.default@acme", "t/good", "t/good/1.0"):
        assert (
            json.loads(host.stead("svc", "status", name, "--json").stdout)[0]["service"] == "good"
        )
        assert host.stead("svc", "logs", name).returncode == 0
    result = host.stead("svc", "stop", "good.prod")
    assert (result.returncode, "good is in group good.default" in result.stderr) == (5, True)
    assert host.service_status("good")["state"] == "ready"
    assert host.stead("config", "show", "good.default@acme").returncode == 0


def test_status_accepts_several_names_and_the_habitat_format(host: SimulatedSupervisor) -> None:
    host.load("t/good", name="other")
    host.load("t/good", name="third")
    rows = json.loads(host.stead("svc", "status", "third", "good", "--json").stdout)
    assert [row["service"] for row in rows] == ["third", "good"]
    # A misspelled name does not hide the other services.
    result = host.stead("svc", "status", "third", "god", "good")
    assert (result.returncode, [line.split("\t")[0] for line in result.stdout.splitlines()]) == (
        5,
        ["third", "good"],
    )
    assert "service god is not loaded; did you mean good?" in result.stderr
    rows = json.loads(host.stead("svc", "status", "god", "good", "--json").stdout)
    assert [(row["service"], row.get("error")) for row in rows] == [
        ("good", None),
        ("god", "NotFoundError"),
    ]
    header, first = host.stead("svc", "status", "t/good", "--format", "habitat").stdout.splitlines()
    assert header.split() == [
        "package",
        "type",
        "desired",
        "state",
        "elapsed",
        "(s)",
        "pid",
        "group",
    ]
    assert first.split()[:4] == ["t/good/1.0/20260101000000", "standalone", "up", "up"]
    assert first.split()[-1] == "good.default"
    assert host.stead("svc", "unload", "other", "third").returncode == 0


def test_misspelled_group_gets_a_suggestion(host: SimulatedSupervisor) -> None:
    """`config apply` still succeeds, because a group may be configured before it has services."""
    result = host.stead("config", "apply", "god.default", "--no-wait", stdin="a = 1\n")
    assert (result.returncode, "did you mean good.default?" in result.stderr) == (0, True), (
        result.stderr
    )
    result = host.stead("config", "apply", "good.default", "--dry-run", stdin="word = 'x'\n")
    assert (result.returncode, "has no services yet" in result.stderr) == (0, False)
    for command in (
        ["file", "list", "god.default"],
        ["lease", "status", "god.default"],
        ["svc", "run-once", "god"],
    ):
        result = host.stead(*command)
        assert "did you mean good" in result.stderr, (command, result.stderr)
    for command in (["file", "list", "good.default"], ["lease", "status", "good"]):
        assert "warning" not in host.stead(*command).stderr
    result = host.stead("config", "revert", "gooood.default", "1")
    assert (result.returncode, "did you mean good.default?" in result.stderr) == (5, True), (
        result.stderr
    )
    result = host.stead("config", "history", "gone")
    assert (result.returncode, "for example gone.default" in result.stderr) == (3, True)
    result = host.stead("config", "history", "gooood.default")
    assert (result.returncode, "did you mean good.default?" in result.stderr) == (5, True)


def run_piped(root: Root, command: str, *, interactive: bool) -> str:
    """Run a command with stdout piped and stderr on a terminal, and return stdout.

    With `interactive`, the command gets its own process group, as it does at a shell prompt.
    """
    master_fd, terminal_fd = os.openpty()
    try:
        clean = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "COLUMNS"))
        }
        env = {**clean, "STEAD_ROOT": str(root.path), "TERM": "xterm"}
        group: dict[str, Any] = (
            {"process_group": 0} if interactive else {"start_new_session": True}
        )  # A new session imitates a script, regardless of how pytest was started.
        with subprocess.Popen(
            [STEAD, *command.split()],
            stdout=subprocess.PIPE,
            stderr=terminal_fd,
            env=env,
            text=True,
            **group,
        ) as process:
            output, _ = process.communicate(timeout=60)
    finally:
        os.close(master_fd)
        os.close(terminal_fd)
    return output


@pytest.mark.slow
def test_piped_output_is_a_table_at_a_prompt_and_tab_separated_in_scripts(
    real_host: RealSupervisor,
) -> None:
    """A user reads the output of `| less`, but scripts need a stable format even on a terminal."""
    columns = stead(real_host.root, "svc", "status").stdout.split("\t")
    assert (columns[0], len(columns)) == ("good", 10)
    assert run_piped(real_host.root, "svc status", interactive=True).split()[:5] == [
        "service",
        "state",
        "since",
        "pid",
        "release",
    ]
    assert run_piped(real_host.root, "svc status", interactive=False).split("\t")[:5] == columns[:5]
    assert run_piped(real_host.root, "svc status good", interactive=True).startswith("good: ready")
    assert "desired         up" in stead(real_host.root, "svc", "status", "good").stdout
    real_host.load("t/crash", wait_s=0)
    real_host.until_state("crash", "crash-looping")
    output = run_piped(real_host.root, "why crash", interactive=True).splitlines()
    assert all(len(line) <= 80 or len(line.split()) == 1 for line in output)
    assert any(line.startswith("now: ") for line in output[-3:])


def test_a_slow_start_is_reported_while_the_command_waits(host: SimulatedSupervisor) -> None:
    with pytest.raises(SteadError):
        host.send_command("load", ident="t/hang", options={}, wait_s=2 * SLOW_START_S)
    assert WarningEvent(is_slow_start=True) in map(get_event, host.progress_messages)


def test_waiting_command_reports_what_blocks_the_service(host: SimulatedSupervisor) -> None:
    """The command keeps waiting, because the operator may fix the cause in the meantime."""
    file = host.root.user_config("good")
    host.send_command("stop", name="good")
    # A directory in place of user.toml blocks the start.
    file.mkdir(parents=True)
    try:
        result = host.stead("svc", "start", "good", "--wait", "5")
    finally:
        file.rmdir()
    assert result.returncode == 11
    assert f"good is waiting: {file}" in result.stderr
    host.until_state("good", "ready")
