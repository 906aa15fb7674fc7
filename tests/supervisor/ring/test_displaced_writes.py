"""Tests for commands whose write to a ring document is displaced by a concurrent write.

The command must either still take effect or report the conflict.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from supervisor.features.notifications.core import incident_rules
from supervisor.features.restore.core import document
from supervisor.gossip.concurrency.writes import draft_write
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records
from supervisor.model.groups.config import ConfigDocument
from supervisor.ring.admission.core import tokens
from supervisor.ring.remote_commands import operators
from tests.support.rollouts.restoring_supervisor import restore_harness
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

SILENCE = {"matchers": ["host=*"], "for_s": 600}


@contextmanager
def displace_next_write(host: SimulatedSupervisor, key: str):
    """Overwrite the next write to `key` with its old content, from another host, after 0.5 s."""
    ring, put, other = host.internals.ring, host.internals.ring.put, MemberKey(b"o" * 32)
    pending_keys = [key]

    async def deliver_remote_write(earlier):
        await asyncio.sleep(0.5)
        remote_records = Records(ring.records.ring)
        remote_records.merge(earlier)
        revision = ring.records.get(key).version.major + 1
        (record,) = draft_write(
            remote_records, other, key, earlier.body, expect=None, revision=revision
        )
        await ring.adopt(record)

    async def put_and_displace(name, body, **options):
        if name in pending_keys:
            pending_keys.remove(name)
            host.internals.tasks.create_task(deliver_remote_write(host.internals.records.get(key)))
        return await put(name, body, **options)

    with patch.object(ring, "put", put_and_displace):
        yield
        host.wait(1)
    assert not pending_keys


@pytest.fixture
def host(tmp_path: Path):
    with simulated(Root(tmp_path), in_ring=True, keyed=True) as supervisor:
        yield supervisor


@pytest.mark.parametrize(
    ("key", "create", "fields", "revoke", "field", "list_rows"),
    [
        (
            tokens.DOCUMENT,
            "ring token create",
            {},
            "ring token revoke",
            "id",
            lambda host: host.send_command("ring token list")["rows"],
        ),
        (
            operators.DOCUMENT,
            "sup token create",
            {"name": "ann"},
            "sup token revoke",
            "id",
            lambda host: host.send_command("sup token list"),
        ),
        (
            incident_rules.RECORD_KEY,
            "incident silence",
            SILENCE,
            "incident unsilence",
            "silence",
            lambda host: host.send_command("incident list")["silences"],
        ),
    ],
)
def test_creations_and_revocations_survive_a_concurrent_write(
    host: SimulatedSupervisor, *, key, create, fields, revoke, field, list_rows
) -> None:
    first = host.send_command(create, **fields)["id"]
    with displace_next_write(host, key):
        second = host.send_command(create, **fields)["id"]
    assert {row["id"] for row in list_rows(host)} == {first, second}
    with displace_next_write(host, key):
        host.send_command(revoke, **{field: first})
    assert [row["id"] for row in list_rows(host)] == [second]


def test_fingerprint_from_revoke_all_survives_a_concurrent_write(
    host: SimulatedSupervisor,
) -> None:
    host.send_command("ring token revoke", id=host.send_command("ring token create")["id"])
    with displace_next_write(host, tokens.DOCUMENT):
        fingerprint = host.send_command("ring token revoke", all=True)["fingerprint"]
    assert host.send_command("ring token list")["fingerprint"] == fingerprint


def test_undo_of_a_restore_survives_a_concurrent_write(
    tmp_path: Path,
) -> None:
    with restore_harness(tmp_path, min_healthy_time="3s") as harness:
        harness.load("api")
        timestamp = harness.mark_restore_point()
        harness.deploy("api", 2)
        harness.restore(timestamp)
        harness.host.wait(3)
        with displace_next_write(harness.host, document.RESTORE_KEY):
            result = harness.restore(undo=True)
        assert result["undo"] is True
        assert result["result"] == "done"
        assert harness.running("api").release == 2  # The release from before the restore.


def make_apply_request(*lines: str, **fields):
    return {
        "command": "config apply",
        "group": "api.default",
        "body": "\n".join(lines).encode(),
        "wait_s": 60,
        **fields,
    }


def test_concurrent_configuration_with_the_same_version_is_a_conflict(
    tmp_path: Path,
) -> None:
    with restore_harness(tmp_path, min_healthy_time="3s") as harness:
        harness.load("api")
        theirs = ConfigDocument(
            1, 'word = "theirs"\n', author="bob@b", applied_at=1.0, reason="", uses_rollout=True
        )
        groups, documents = (
            harness.host.internals.group_configs,
            harness.host.internals.group_configs.documents,
        )
        with (
            # As soon as this host has stored its version 1, it sees Bob's version 1 instead.
            patch.object(groups, "documents", lambda group: [theirs] if documents(group) else []),
            patch.object(
                harness.host.internals.proposer,
                "latest_config",
                lambda group: theirs if documents(group) else None,
            ),
            pytest.raises(
                ConflictError,
                match=(
                    "your change was not applied because bob@b applied a different configuration "
                    "as version 1 at the same time"
                ),
            ),
        ):
            harness.configure("api", 'word = "mine"\n')


def test_command_waits_for_the_later_rollout_that_includes_its_change(tmp_path: Path) -> None:
    with restore_harness(tmp_path, min_healthy_time="3s") as harness:
        harness.load("api")
        harness.configure("api", "gone = 1\n")
        responses = harness.host.send_concurrently(
            make_apply_request('word = "new"', unset=["gone"]), make_apply_request("other = 1")
        )
        assert [response["change"]["result"] for response in responses] == ["done", "done"]
        assert harness.running("api").word == "new"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (make_apply_request('word = "a"'), make_apply_request('word = "b"')),
        (make_apply_request(unset=["gone"]), make_apply_request("gone = 2")),
    ],
)
def test_change_overridden_by_a_later_change_is_reported(tmp_path: Path, first, second) -> None:
    with restore_harness(tmp_path, min_healthy_time="3s") as harness:
        harness.load("api")
        harness.configure("api", "gone = 1\n")
        with pytest.raises(
            ConflictError,
            match=r"was superseded by .*; the new rollout does not include your change",
        ):
            harness.host.send_concurrently(first, second | {"wait_s": 0})
