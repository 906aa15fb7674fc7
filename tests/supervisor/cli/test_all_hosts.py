"""Tests of `stead --on all`, which runs a command on every host of the cluster."""

from __future__ import annotations

import json
import threading
from types import SimpleNamespace

import pytest

import stead
from steadlib.cli.console import say, show_json, show_lines
from steadlib.errors import DeniedError
from supervisor.cli.fleet import all_hosts
from supervisor.cli.fleet.parallel import MAX_THREADS

HOST_NAMES = [f"h{number:03}" for number in range(2 * MAX_THREADS)]
COMMANDS = ("sup status", "svc restart")


@pytest.fixture(autouse=True)
def _ring(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(
        all_hosts,
        "list_members",
        lambda _: [SimpleNamespace(name=name, member=name, health="alive") for name in HOST_NAMES],
    )


def test_queries_run_in_parallel_without_interleaving_output(
    capsys: pytest.CaptureFixture[str],
) -> None:
    barrier = threading.Barrier(MAX_THREADS, timeout=60)

    def run(args: list[str]) -> int:
        show_lines([f"{args[0]} begins"])
        barrier.wait()
        show_lines([f"{args[0]} ends"])
        return 12 if args[0] == "h007" else 0  # One host's failure becomes the exit code.

    assert all_hosts.run_on_all(["sup", "status", "--wait=60"], run, COMMANDS) == 12
    assert sorted(capsys.readouterr().out.split("== ")[1:]) == [
        f"{name}\n{name} begins\n{name} ends\n" for name in HOST_NAMES
    ]


def test_hanging_host_times_out_and_results_keep_their_order(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(all_hosts, "QUICK_TIMEOUT_S", 1.0)
    monkeypatch.setattr(
        all_hosts,
        "list_members",
        lambda _: [SimpleNamespace(name=name, member=name, health="alive") for name in "abc"],
    )
    test_finished = threading.Event()

    def run(args: list[str]) -> int:
        if args[0] == "a":
            test_finished.wait()
            return 0
        if args[0] == "b":
            raise DeniedError("b", "refuses")
        say("c is here")
        show_json({"from": "c"})
        return 0

    try:
        # The highest exit code wins: 8 (denied) from b over 7 (unavailable) from a.
        assert all_hosts.run_on_all(["sup", "status", "--json"], run, COMMANDS) == 8
    finally:
        test_finished.set()
    printed = capsys.readouterr()
    assert [row.get("cause") or row["result"] for row in json.loads(printed.out)] == [
        "host a did not respond within 1 s",
        "b: refuses",
        {"from": "c"},
    ]
    assert printed.err == "c is here\n"


def test_mutating_command_runs_on_one_host_at_a_time() -> None:
    calls = list[tuple[str, threading.Thread]]()

    def run(args: list[str]) -> int:
        calls.append((args[0], threading.current_thread()))
        return 0

    all_hosts.run_on_all(["svc", "restart", "web"], run, COMMANDS)
    assert calls == [(name, threading.current_thread()) for name in HOST_NAMES]


def test_the_help_is_shown_once_without_a_ring(capsys: pytest.CaptureFixture[str]) -> None:
    assert stead.run(["--on", "all", "sup", "status", "--help"]) == 0
    assert capsys.readouterr().out.count("Usage:") == 1
