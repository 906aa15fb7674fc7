"""Tests for recording, grouping, filtering and storing the events that `stead events` displays.

`folded()` merges identical events from several hosts into rows. In a row, `what` is the text and
`by` is the user. A takeover is the start of a new supervisor that adopts the running services.
"""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from hart.root import Root
from supervisor.features.events import recorder
from supervisor.features.events.core.cli_commands import format_cli_command
from supervisor.features.events.core.selection import EntryFilter, folded
from supervisor.features.events.core.service_changes import ServiceChanges
from supervisor.features.events.recorder import Recorder
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.timeline.core import own_entries
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind, parse
from tests.support.supervisor.incidents import (
    DRAINING,
    HEALTHY,
    STARTING,
    UNHEALTHY,
    UNREACHABLE,
    census,
)
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import simulated

NOT_FOUND_EXIT_CODE = 5
STARTED = Entry(
    at=100.0, kind="start", code=EntryCode.RESTART, text="restarted", group="web.default", host="h1"
)


@pytest.mark.parametrize(
    ("states", "texts"),
    [
        ([None, STARTING, HEALTHY], ["started with 2/20260101000000"]),
        ([HEALTHY, DRAINING, STARTING, {**HEALTHY, "state_changed_at": 5}], ["restarted"]),
        (
            [HEALTHY, UNHEALTHY, STARTING, UNHEALTHY, HEALTHY],
            ["is unhealthy: HTTP 500", "serves again"],
        ),
        ([{**HEALTHY, "instance_id": 1}, {**HEALTHY, "instance_id": 2}], ["restarted"]),
        ([{**HEALTHY, "instance_id": 1}, {**HEALTHY, "instance_id": 1, "state_changed_at": 5}], []),
        ([HEALTHY, DRAINING, None], ["stopped"]),
        ([HEALTHY, UNREACHABLE, HEALTHY, UNREACHABLE, None], []),
    ],
)
def test_only_settled_states_of_reachable_members_are_events(states, texts):
    """`states` are successive snapshots of one member. None means that it is not loaded."""
    first, *later = (census(*filter(None, [snapshot])) for snapshot in states)
    changes = ServiceChanges(first)
    assert [
        entry.text
        for snapshot in later
        for entry in changes.iter_events(snapshot, now=1000.0, is_job=lambda _: False)
    ] == texts


def test_event_is_grouped_across_hosts_but_not_across_repetitions():
    entries = [replace(STARTED, host=f"h{number}", at=100.0 + number) for number in range(200)]
    rows = folded(
        [*entries, replace(STARTED, at=301.0), *[replace(STARTED, host="", id="x", at=50.0)] * 2]
    )
    assert [(row["first"].at, row["until"], len(row["hosts"])) for row in rows] == [
        (50, 50, 0),  # Two copies of one event that belongs to no host.
        (100, 299, 200),  # One restart on each of 200 hosts.
        (301, 301, 1),  # The second restart on h1.
    ]


def test_supervisor_takeover_is_not_listed_as_a_service_restart():
    """The rows are the restart on h2 and the takeover on h1, which hides the restart there."""
    takeover = Entry(
        at=101.0, kind="membership", code=EntryCode.SUPERVISOR_START, text="any text", host="h1"
    )
    assert [row["hosts"] for row in folded([STARTED, replace(STARTED, host="h2"), takeover])] == [
        ["h2"],
        ["h1"],
    ]


@pytest.mark.parametrize(
    ("events", "hosts"),
    [
        (
            [{"rollout": "a"}, {"host": "h2", "rollout": "b"}, {"rollout": "b"}],
            [["h1"], ["h2", "h1"]],
        ),
        ([{}, {"host": "", "kind": "rollout"}, {"host": "h2"}, {}], [["h1"], [], ["h2", "h1"]]),
        ([{}, {"host": "h2", "kind": "crash"}, {"host": "h2"}], [["h1"], ["h2"], ["h2"]]),
        (
            [{"rollout": "a"}, {"host": "", "kind": "rollout"}, {"host": "h2", "rollout": "a"}],
            [["h1", "h2"], []],
        ),
    ],
    ids=["two rollouts", "without ids", "order on a host", "noticed after the end"],
)
def test_a_row_stays_within_one_rollout_and_keeps_the_order_on_each_host(events, hosts):
    """Each event overrides fields of a restart on h1. `hosts` lists the hosts of each row."""
    rows = folded(replace(STARTED, at=at, **fields) for at, fields in enumerate(events))
    assert [row["hosts"] for row in rows] == hosts


@pytest.mark.parametrize("plan", ["overlap = false", "overlap = true"])
def test_a_restart_soon_after_a_takeover_is_listed_once_with_its_rollout(tmp_path, plan):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000", metafiles={"service.toml": plan})
    with simulated(root, in_ring=True, parts=[lambda host: host.parts[Recorder]]) as host:
        host.stead("svc", "load", "t/web", "--strategy=rolling")
        host.wait(45)
        host.kill_supervisor()
        host.wait(15)
        host.stead("config", "apply", "web.default", "word=second")
        host.wait(30)
        # `change` is the rollout's ID.
        good_rollout = host.send_command("deploy status", group="web.default")["change"]
        host.stead("svc", "restart", "web")
        host.wait(30)
        assert [
            row["rollout"] for row in host.send_command("events") if row["what"] == "restarted"
        ] == [
            good_rollout,
            "",  # The manual restart belongs to no rollout.
        ]
        host.stead("config", "apply", "web.default", "crash=true")
        host.wait(30)
        # Each rollout has a start and an end event, and the bad one also has a crash.
        bad_rollout = host.send_command("deploy status", group="web.default")["change"]
        assert [
            row["rollout"] for row in host.send_command("events", kinds=["rollout", "crash"])
        ] == [good_rollout] * 2 + [bad_rollout] * 3


def test_filter_includes_events_of_related_hosts_and_groups():
    entries = [
        STARTED,
        replace(STARTED, group=""),
        replace(STARTED, host=""),
        replace(STARTED, group="db.default", host="h2"),
    ]
    entries += [
        replace(STARTED, group="", host="h2"),
        replace(STARTED, group="db.default", host=""),
    ]
    for entry_filter in (
        EntryFilter(groups={"web.default"}, related_names={"h1"}),
        EntryFilter(hosts={"h1"}, related_names={"web.default"}),
    ):
        # The last three entries concern neither web.default nor h1.
        assert [*filter(entry_filter.matches, entries)] == entries[:3]


def test_file_is_bounded_and_only_a_truncated_line_is_lost(tmp_path, monkeypatch):
    monkeypatch.setattr(recorder, "EVENTS_MAX", 1000)
    path = tmp_path / "events.jsonl"
    for number in range(1, 100):
        recorder.append_entries(path, [replace(STARTED, at=float(number))])
    path.write_bytes(path.read_bytes()[:-9])  # Truncate event 99.
    recorder.append_entries(path, [STARTED])
    assert [item.at for item in recorder.read_entries(path)][:3] == [100, 98, 97]
    # There are two files, each of which may exceed 1,000 bytes by one line.
    assert sum(item.stat().st_size for item in tmp_path.iterdir()) < 2200


def test_published_recent_events_fit_the_size_limit():
    own = own_entries.OwnEntries()
    for number in range(1, 50):
        own.record(number, EntryKind.CRASH, "x" * 100, group="web.default", rollout="a")
    assert len(own.encode_fact()) <= own_entries.PUBLISHED_BYTES_MAX
    assert own_entries.decode_entries(own.encode_fact())[:5] == own.entries[::-1][:5]
    assert own_entries.decode_entries(b"\xc1") == []


def test_command_is_recorded_without_its_values():
    assert (
        format_cli_command(
            {"command": "config secret apply", "group": "web.default", "name": "key"}
        )
        == "stead config apply --secret web.default"
    )
    assert (
        # Commands that change nothing are not recorded.
        format_cli_command({"command": "load", "ident": "t/web", "dry_run": True})
        == format_cli_command({"command": "sup token list"})
        == ""
    )


def test_listing_the_readers_of_secrets_is_not_an_event():
    request = {"command": "config secret-readers", "group": "web.default"}
    assert not format_cli_command(request)
    # These two requests change the readers, so they are events.
    assert format_cli_command(request | {"rules": ""})
    assert format_cli_command(request | {"remove": ["web2"]})


def test_events_survive_a_supervisor_restart_and_a_full_disk(tmp_path, monkeypatch):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")
    monkeypatch.setenv("LOGNAME", "ann")
    monkeypatch.delenv("SUDO_USER", raising=False)

    def list_events(*options):
        host.wait(15)
        return [
            (row["kind"], row["what"], row["by"][:4])
            for row in json.loads(host.stead("events", "--json", *options).stdout)
        ]

    def fail_with_enospc(*_):
        raise OSError("No space left on device")

    with simulated(root, in_ring=True, parts=[lambda host: host.parts[Recorder]]) as host:
        host.stead("svc", "load", "t/web")
        host.wait(45)
        host.exit("web", code=3)
        host.wait(15)
        with monkeypatch.context() as patch:
            patch.setattr(recorder, "append_entries", fail_with_enospc)
            assert host.stead("svc", "stop", "other").returncode == NOT_FOUND_EXIT_CODE
            host.stead("svc", "stop", "web")
            assert list_events("--kind=stop") == [("stop", "stopped", "")]
        host.stead("config", "apply", "web.default", "-m", "louder", stdin='word = "b"')
        before = list_events("web")
        assert before == [
            ("command", "stead svc load t/web", "ann@"),
            ("start", "started with 1.0/20260101000000", ""),
            ("crash", "the process exited with code 3: hello from {{cfg.word}}", ""),
            ("start", "restarted", ""),
            ("command", "stead svc stop web", "ann@"),
            ("stop", "stopped", ""),
            ("configuration", "version 1 applied: louder", "ann@"),
        ]
        host.kill_supervisor()
        assert list_events("web") == before
        assert [what[:22] for _, what, _ in list_events("--kind=membership")] == [
            "its supervisor started"
        ] * 2


def test_a_crash_loop_is_one_event_and_is_dated_by_its_first_failure(tmp_path):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")
    with simulated(
        root,
        backoff=RestartBackoff(min_s=1, max_s=30),
        in_ring=True,
        parts=[lambda host: host.parts[Recorder]],
    ) as host:
        host.stub_hook("web", "run", fails(1))
        host.load("t/web", wait_s=0)
        host.until_state("web", "crash-looping")
        since = host.service_status("web")["since"]
        host.wait(100)
        host.until_state("web", "crash-looping")
        assert host.service_status("web")["since"] == since
        # The first three crashes are listed, followed by one event for the whole loop.
        assert len(host.send_command("events", kinds=["crash"])) == 4
        assert len(host.start_times("web")) > 4


def test_misspelled_name_is_reported_and_unloaded_service_keeps_events(tmp_path):
    root = Root(tmp_path)
    install_package(root, "t/payments/1.0/20260101000000")
    with simulated(root, in_ring=True, parts=[lambda host: host.parts[Recorder]]) as host:
        host.load("t/payments")
        host.wait(45)
        assert (
            "warning: group!=paymets* does not exclude any"
            in host.stead("incident", "silence", "group!=paymets*", "--for=1h").stderr
        )
        assert "warning" not in host.stead("incident", "silence", "group!=pay*", "--for=1h").stderr
        host.stead("svc", "unload", "payments")
        host.wait(45)
        assert "stopped" in host.stead("events", "payments").stdout
        misspelt = host.stead("events", "paymets")
        assert misspelt.returncode == NOT_FOUND_EXIT_CODE
        assert "did you mean payments?" in misspelt.stderr
        assert host.stead("events", "--host=nowhere").returncode == NOT_FOUND_EXIT_CODE


@pytest.mark.parametrize(
    ("kind", "text", "code"),
    [
        ("membership", "its supervisor started, version 1", EntryCode.SUPERVISOR_START),
        ("membership", "is unreachable", EntryCode.PROBLEM),
        ("start", "restarted", EntryCode.RESTART),
        ("health", "disk full: 99 %", EntryCode.PROBLEM),
        ("health", "disk full: resolved", EntryCode.INFO),
        ("rollout", "to 2/1: rolled back: it crashed", EntryCode.PROBLEM),
        ("rollout", "to 2/1 began: aborted yesterday", EntryCode.INFO),
    ],
)
def test_event_code_is_inferred_from_text_only_for_stored_entries_without_one(kind, text, code):
    # Old releases stored entries without a code.
    assert parse(json.dumps({"at": 1, "kind": kind, "text": text}).encode()).code == code

    # Current entries keep their own code, which is INFO by default. They are listed newest first.
    published = own_entries.OwnEntries()
    published.record(1, EntryKind(kind), text)
    published.record(2, EntryKind(kind), "reworded", code=code)
    assert [
        parse(entry.to_json_line()).code
        for entry in own_entries.decode_entries(published.encode_fact())
    ] == [
        code,
        EntryCode.INFO,
    ]
