"""`stead svc …` against a real supervisor: what is said, and the exit code
(supervisor/api/commands/services/svc.py, supervisor/cli/services/svc.py).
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
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.supervisor.real_supervisor import (
    SERVICE_TOML,
    Supervised,
    lay_package,
    supervised,
)
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

CRASH = "#!/bin/sh\necho no route to the database >&2; exit 3\n"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    """One service that works, one that crashes, one whose init hook hangs, one that is
    unhealthy.
    """
    root = Root(tmp_path / "root")
    lay_package(root, "t/good/1.0/20260101000000")
    lay_package(root, "t/crash/1.0/20260101000000", files={"hooks/run": CRASH})
    lay_package(root, "t/hang/1.0/20260101000000", files={"hooks/init": "#!/bin/sh\nsleep 1000\n"})
    sick = "[health]\nexec = 'exit 2'\ninterval_s = 0.1\nfailures = 1\n"
    lay_package(root, "t/sick/1.0/20260101000000", files={"service.toml": SERVICE_TOML + sick})
    return root


@pytest.fixture
def host(root: Root) -> Iterator[Simulated]:
    with simulated(root) as made:
        made.load("t/good")
        yield made


@pytest.fixture
def real(root: Root) -> Iterator[Supervised]:
    with supervised(root) as made:
        made.load("t/good")
        yield made


@pytest.fixture
def crash(host: Simulated) -> Simulated:
    host.load("t/crash", wait_s=0)
    host.until_state("crash", "crash-looping")
    return host


def test_waiting_for_a_service_that_crashes_again_and_again_ends_with_the_reason(
    crash: Simulated,
) -> None:
    """With its name and without one: exit code 11, not a bug of ours; the log to read is named."""
    for arguments in (["crash"], []):
        done = crash.stead("svc", "status", *arguments, "--wait", "30")
        assert (done.returncode, "bug" in done.stderr) == (11, False), done.stderr
        assert "exited with code 3" in done.stderr
        assert "next: stead svc logs crash" in done.stderr
    done = crash.stead("svc", "status", "good", "--wait", "30")
    assert done.returncode == 0


def test_waiting_for_several_names_each_that_is_not_ready(crash: Simulated) -> None:
    """The first one to fail does not hide the others."""
    crash.load("t/hang", wait_s=0)
    done = crash.stead("svc", "status", "--wait", "1")
    assert done.returncode == 11
    assert "service crash: " in done.stderr
    assert "service hang: " in done.stderr
    crash.ask("unload", name="hang")


def test_a_service_that_was_stopped_is_not_waited_for(host: Simulated) -> None:
    """Only what should run is; asked by its name, the answer comes at once and says how to start
    it.
    """
    host.load("t/hang", wait_s=0)
    host.ask("stop", name="hang")
    assert host.stead("svc", "status", "--wait", "60").returncode == 0
    done = host.stead("svc", "status", "hang", "--wait", "600")
    assert (done.returncode, "stead svc start hang" in done.stderr) == (11, True)
    host.ask("unload", name="hang")


def test_check_says_by_its_exit_code_whether_all_is_right(host: Simulated) -> None:
    """0 when everything that should run is ready and healthy; else 12, and the table is there as
    always.
    """
    assert host.stead("svc", "status", "--check").returncode == 0
    host.load("t/sick")
    host.until("it is unhealthy", lambda: host.row("sick")["health"] == "unhealthy")
    done = host.stead("svc", "status", "--check")
    assert (done.returncode, done.stdout.count("\n")) == (12, 2)
    assert "sick: unhealthy: " in done.stderr, "what a monitoring system shows"
    assert host.stead("svc", "status", "good", "--check").returncode == 0
    done = host.stead("svc", "status", "sick", "--check", "--json")
    assert (done.returncode, json.loads(done.stdout)[0]["health"]) == (12, "unhealthy")
    host.ask("stop", name="sick")
    assert host.stead("svc", "status", "--check").returncode == 0
    host.ask("unload", name="sick")


def test_check_after_a_wait_that_ends_badly_is_still_an_answer(crash: Simulated) -> None:
    done = crash.stead("svc", "status", "--wait", "30", "--check", "--json")
    assert done.returncode == 12
    assert {row["service"] for row in json.loads(done.stdout)} == {"good", "crash"}


def test_a_spec_that_cannot_be_read_is_in_the_table_and_not_all_right(host: Simulated) -> None:
    """It has no service yet, and is not forgotten; asked for by its name it is an error, as
    ever.
    """
    spec = host.root.sup / "specs" / "lost.spec"
    spec.write_text('ident = "t/lo')
    host.until("it is seen", lambda: "lost" in {row["service"] for row in host.ask("status")})
    row = host.row("lost")
    assert (row["state"], "lost.spec" in row["because"]) == ("invalid-spec", True)
    assert set(row) <= set(host.row("good"))
    done = host.stead("svc", "status", "--check")
    assert (done.returncode, "lost\t" in done.stdout) == (12, True)
    assert host.stead("svc", "status", "lost").returncode == 5
    assert host.stead("svc", "unload", "lost").returncode == 0
    host.until("it is gone", lambda: "lost" not in {row["service"] for row in host.ask("status")})


def test_a_misspelt_name_is_answered_with_the_closest_one(host: Simulated) -> None:
    for command in ("status", "stop", "start", "unload", "restart"):
        done = host.stead("svc", command, "god")
        assert (done.returncode, "did you mean good?" in done.stderr) == (5, True), done.stderr


def test_a_directory_of_specs_that_is_gone_is_no_reason_to_fail(tmp_path: Path) -> None:
    with simulated(Root(tmp_path / "root")) as host:
        assert host.stead("svc", "status", "--check").returncode == 0


def test_a_restart_is_a_new_process_on_the_same_release(host: Simulated) -> None:
    """It is told to end first, and the command answers when the next one is ready."""
    before = host.row("good")
    lay_package(host.root, "t/good/1.1/20260102000000")
    done = host.stead("svc", "restart", "good")
    after = host.row("good")
    assert (done.returncode, done.stdout, done.stderr.startswith("good: ready: ")) == (
        0,
        "",
        True,
    ), done.stderr
    assert (after["state"], after["release"]) == ("ready", before["release"])
    assert after["pid"] != before["pid"]
    assert host.notes("good")[-2:] == ["term", "start first"]
    assert any("stead svc restart" in line["because"] for line in after["why"])


def test_a_restart_of_what_crashes_ends_with_the_reason(crash: Simulated) -> None:
    """Its earlier failures are forgiven: it is tried anew, at once."""
    failures = crash.row("crash")["failures"]
    done = crash.stead("svc", "restart", "crash")
    assert (done.returncode, "exited with code 3" in done.stderr) == (11, True), done.stderr
    assert failures >= 3


def test_what_cannot_be_restarted_says_what_to_do_instead(host: Simulated) -> None:
    """A job's next run starts anew by itself; what was stopped is started."""
    host.load("t/crash", every="1h")
    done = host.stead("svc", "restart", "crash")
    assert (done.returncode, "next: stead svc run-once crash" in done.stderr) == (6, True), (
        done.stderr
    )
    host.ask("unload", name="crash")
    host.load("t/hang", wait_s=0)
    host.ask("stop", name="hang")
    done = host.stead("svc", "restart", "hang")
    assert (
        done.returncode,
        "is stopped" in done.stderr,
        "next: stead svc start hang" in done.stderr,
    ) == (6, True, True), done.stderr
    host.ask("unload", name="hang")


def test_a_service_that_could_not_start_again_is_not_restarted(host: Simulated) -> None:
    """It serves, though its file cannot be read; the answer names that."""
    user, pid = host.root.user_config("good"), host.row("good")["pid"]
    user.parent.mkdir(parents=True, exist_ok=True)
    user.write_text("port = = 1\n")
    done = host.stead("svc", "restart", "good")
    assert (done.returncode, str(user) in done.stderr, "next: " in done.stderr) == (
        3,
        True,
        True,
    ), done.stderr
    user.unlink()
    assert (host.row("good")["pid"], host.row("good")["state"]) == (pid, "ready")


def test_several_names_are_all_tried_and_the_worst_counts(host: Simulated) -> None:
    """A wrong name in the middle does not keep the others; each result is said."""
    host.load("t/good", name="other")
    done = host.stead("svc", "stop", "good", "nobody", "other")
    assert done.returncode == 5
    assert [
        line.split(":")[0] for line in done.stderr.splitlines() if not line.startswith(" ")
    ] == ["good", "error", "other"]
    assert {host.row(name)["state"] for name in ("good", "other")} == {"down"}
    done = host.stead("svc", "start", "good", "other", "good", "--json")
    assert [(row["service"], row["state"]) for row in json.loads(done.stdout)] == [
        ("good", "ready"),
        ("other", "ready"),
    ]
    done = host.stead("svc", "restart", "good", "nobody", "--json")
    first, second = json.loads(done.stdout)
    assert (done.returncode, first["state"], second["service"], second["exit_code"]) == (
        5,
        "ready",
        "nobody",
        5,
    )
    done = host.stead("svc", "unload", "other", "--json")
    assert json.loads(done.stdout)["service"] == "other", "one name gives one object, as ever"


def test_the_running_services_of_a_bundle_are_restarted_as_one(host: Simulated) -> None:
    nothing = {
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
    lay_package(
        host.root, "t/shop/1.0/20260101000000", files=nothing, metafiles={"bundle.toml": text}
    )
    host.load("t/shop")
    host.ask("stop", name="shop-b")
    before = host.row("shop-a")["pid"]
    done = host.stead("svc", "restart", "shop", "--json")
    found = json.loads(done.stdout)
    assert (done.returncode, found["service"], list(found["services"])) == (0, "shop", ["shop-a"])
    assert host.row("shop-a")["pid"] != before
    assert host.row("shop-b")["state"] == "down"
    assert host.stead("svc", "unload", "shop").returncode == 0


def test_why_ends_with_how_it_is_now(crash: Simulated) -> None:
    """On standard output, so that the conclusion is the last line above the prompt and not
    somewhere in between.
    """
    for name in ("crash", "crash.default", "t/crash"):
        done = crash.stead("why", name)
        *before, last = done.stdout.splitlines()
        assert (
            done.returncode,
            done.stderr,
            last.startswith("now: "),
            "exited with code 3" in last,
        ) == (0, "", True, True), last
        assert "no route to the database" in " ".join(before)
    done = crash.stead("why", "crsh")
    assert (done.returncode, "did you mean crash?" in done.stderr) == (5, True)


def test_names_may_have_their_group_or_origin(host: Simulated) -> None:
    """As Habitat's commands take them; in another group there is no such service."""
    for name in ("good.default", "good.default@acme", "t/good", "t/good/1.0"):
        assert (
            json.loads(host.stead("svc", "status", name, "--json").stdout)[0]["service"] == "good"
        )
        assert host.stead("svc", "logs", name).returncode == 0
    done = host.stead("svc", "stop", "good.prod")
    assert (done.returncode, "good is in group good.default" in done.stderr) == (5, True)
    assert host.row("good")["state"] == "ready"
    assert host.stead("config", "show", "good.default@acme").returncode == 0


def test_the_status_of_several_names_is_a_table_of_them(host: Simulated) -> None:
    """Also in Habitat's columns, where a script was written for them."""
    host.load("t/good", name="other")
    host.load("t/good", name="third")
    rows = json.loads(host.stead("svc", "status", "third", "good", "--json").stdout)
    assert [row["service"] for row in rows] == ["third", "good"]
    done = host.stead("svc", "status", "third", "god", "good")
    assert (done.returncode, [line.split("\t")[0] for line in done.stdout.splitlines()]) == (
        5,
        ["third", "good"],
    )
    assert "service god: is not loaded; did you mean good?" in done.stderr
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


def test_a_misspelt_group_is_stored_and_warned_of(host: Simulated) -> None:
    """Configuration may come before its services, so it succeeds; whoever mistyped sees the name
    that was meant.
    """
    done = host.stead("config", "apply", "god.default", "--no-wait", stdin="a = 1\n")
    assert (done.returncode, "did you mean good.default?" in done.stderr) == (0, True), done.stderr
    done = host.stead("config", "apply", "good.default", "--dry-run", stdin="word = 'x'\n")
    assert (done.returncode, "has no services yet" in done.stderr) == (0, False)
    for command in (
        ["file", "list", "god.default"],
        ["lease", "status", "god.default"],
        ["svc", "run-once", "god"],
    ):
        done = host.stead(*command)
        assert "did you mean good" in done.stderr, (command, done.stderr)
    for command in (["file", "list", "good.default"], ["lease", "status", "good"]):
        assert "warning" not in host.stead(*command).stderr
    done = host.stead("config", "revert", "gooood.default", "1")
    assert (done.returncode, "did you mean good.default?" in done.stderr) == (5, True), done.stderr
    done = host.stead("config", "history", "gone")
    assert (done.returncode, "for example gone.default" in done.stderr) == (3, True)
    done = host.stead("config", "history", "gooood.default")
    assert (done.returncode, "did you mean good.default?" in done.stderr) == (5, True)


def output_at_a_terminal(root: Root, command: str, *, typed: bool) -> str:
    """What is read behind a pipe while standard error is a terminal; `typed`: as an interactive
    shell runs it, in a group of its own.
    """
    ours, theirs = os.openpty()
    try:
        clean = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "COLUMNS"))
        }
        env = {**clean, "STEAD_ROOT": str(root.path), "TERM": "xterm"}
        group: dict[str, Any] = (
            {"process_group": 0} if typed else {"start_new_session": True}
        )  # as in a script, however the tests were started
        with subprocess.Popen(
            [STEAD, *command.split()],
            stdout=subprocess.PIPE,
            stderr=theirs,
            env=env,
            text=True,
            **group,
        ) as process:
            shown, _ = process.communicate(timeout=60)
    finally:
        os.close(ours)
        os.close(theirs)
    return shown


@pytest.mark.slow
def test_a_pipe_gets_a_table_where_a_person_reads_it_and_tabs_in_scripts(real: Supervised) -> None:
    """`| less` typed at a prompt, and `watch`; what scripts cut is as it always was, also when they
    are run at a terminal.
    """
    cut = stead(real.root, "svc", "status").stdout.split("\t")
    assert (cut[0], len(cut)) == ("good", 10)
    assert output_at_a_terminal(real.root, "svc status", typed=True).split()[:5] == [
        "service",
        "state",
        "since",
        "pid",
        "release",
    ]
    assert output_at_a_terminal(real.root, "svc status", typed=False).split("\t")[:5] == cut[:5]
    assert output_at_a_terminal(real.root, "svc status good", typed=True).startswith("good: ready")
    assert "desired         up" in stead(real.root, "svc", "status", "good").stdout
    real.load("t/crash", wait_s=0)
    real.until_state("crash", "crash-looping")
    shown = output_at_a_terminal(real.root, "why crash", typed=True).splitlines()
    assert all(len(line) <= 80 or len(line.split()) == 1 for line in shown)
    assert any(line.startswith("now: ") for line in shown[-3:])


def test_a_slow_start_is_reported_while_the_command_waits(host: Simulated) -> None:
    with pytest.raises(SteadError):
        host.ask("load", ident="t/hang", options={}, wait_s=2 * SLOW_START_S)
    assert WarningEvent(is_slow_start=True) in map(get_event, host.said)


def test_a_command_that_waits_says_what_the_service_waits_for(host: Simulated) -> None:
    """Within seconds, and goes on waiting: somebody may remove the cause meanwhile."""
    file = host.root.user_config("good")
    host.ask("stop", name="good")
    file.mkdir(parents=True)
    try:
        done = host.stead("svc", "start", "good", "--wait", "5")
    finally:
        file.rmdir()
    assert done.returncode == 11
    assert f"good is waiting: {file}" in done.stderr
    host.until_state("good", "ready")
