"""Commands whose write loses against one that another host has made at the same time."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from supervisor.api.restore.core import document
from supervisor.gossip.concurrency.writes import draft_write
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records
from supervisor.model.groups.config import ConfigDocument
from supervisor.monitoring.notifications.core import incident_rules
from supervisor.ring.admission.core import tokens
from supervisor.ring.remote_commands import operators
from tests.support.rollouts.restoring_supervisor import scene
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

SILENCE = {"matchers": ["host=*"], "for_s": 600}


@contextmanager
def overwritten(host: Simulated, key: str):
    """Half a second after a write, another host's revision of the earlier content displaces it."""
    ring, put, other = host.inside.ring, host.inside.ring.put, MemberKey(b"o" * 32)
    waiting = [key]

    async def arrive(earlier):
        await asyncio.sleep(0.5)
        elsewhere = Records(ring.records.ring)
        elsewhere.merge(earlier)
        revision = ring.records.get(key).version.major + 1
        (record,) = draft_write(elsewhere, other, key, earlier.body, expect=None, revision=revision)
        await ring.adopt(record)

    async def losing(name, body, **how):
        if name in waiting:
            waiting.remove(name)
            host.inside.tasks.create_task(arrive(host.inside.records.get(key)))
        return await put(name, body, **how)

    with patch.object(ring, "put", losing):
        yield
        host.wait(1)
    assert not waiting


@pytest.fixture
def host(tmp_path: Path):
    with simulated(Root(tmp_path), in_ring=True, keyed=True) as found:
        yield found


@pytest.mark.parametrize(
    ("key", "create", "fields", "revoke", "field", "listed"),
    [
        (
            tokens.DOCUMENT,
            "ring token create",
            {},
            "ring token revoke",
            "id",
            lambda host: host.ask("ring token list")["rows"],
        ),
        (
            operators.DOCUMENT,
            "sup token create",
            {"name": "ann"},
            "sup token revoke",
            "id",
            lambda host: host.ask("sup token list"),
        ),
        (
            incident_rules.RECORD_KEY,
            "incident silence",
            SILENCE,
            "incident unsilence",
            "silence",
            lambda host: host.ask("incident list")["silences"],
        ),
    ],
)
def test_what_was_made_is_there_and_what_was_revoked_is_gone(
    host: Simulated, *, key, create, fields, revoke, field, listed
) -> None:
    first = host.ask(create, **fields)["id"]
    with overwritten(host, key):
        second = host.ask(create, **fields)["id"]
    assert {row["id"] for row in listed(host)} == {first, second}
    with overwritten(host, key):
        host.ask(revoke, **{field: first})
    assert [row["id"] for row in listed(host)] == [second]


def test_a_ring_has_the_fingerprint_that_the_revocation_of_all_tokens_names(
    host: Simulated,
) -> None:
    host.ask("ring token revoke", id=host.ask("ring token create")["id"])
    with overwritten(host, tokens.DOCUMENT):
        named = host.ask("ring token revoke", all=True)["fingerprint"]
    assert host.ask("ring token list")["fingerprint"] == named


def test_an_undo_stays_although_another_host_has_stored_the_end_of_the_restore(
    tmp_path: Path,
) -> None:
    with scene(tmp_path, min_healthy_time="3s") as made:
        made.load("api")
        at = made.moment()
        made.deploy("api", 2)
        made.restore(at)
        made.host.wait(3)
        with overwritten(made.host, document.RESTORE_KEY):
            found = made.restore(undo=True)
        assert (found["undo"], found["result"], made.running("api").release) == (True, "done", 2)


def apply(*words: str, **fields):
    return {
        "command": "config apply",
        "group": "api.default",
        "body": "\n".join(words).encode(),
        "wait_s": 60,
        **fields,
    }


def test_a_configuration_that_another_host_has_stored_as_the_same_version_is_an_error(
    tmp_path: Path,
) -> None:
    with scene(tmp_path, min_healthy_time="3s") as made:
        made.load("api")
        theirs = ConfigDocument(
            1, 'word = "theirs"\n', author="bob@b", applied_at=1.0, reason="", uses_rollout=True
        )
        groups, documents = made.host.inside.group_configs, made.host.inside.group_configs.documents
        with (
            patch.object(groups, "documents", lambda group: [theirs] if documents(group) else []),
            patch.object(
                made.host.inside.proposer,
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
            made.configure("api", 'word = "mine"\n')


def test_a_change_that_goes_out_with_a_later_one_is_followed_to_its_end(tmp_path: Path) -> None:
    with scene(tmp_path, min_healthy_time="3s") as made:
        made.load("api")
        made.configure("api", "gone = 1\n")
        answers = made.host.ask_together(apply('word = "new"', unset=["gone"]), apply("other = 1"))
        assert [each["change"]["result"] for each in answers] == ["done", "done"]
        assert made.running("api").word == "new"


@pytest.mark.parametrize(
    ("first", "second"),
    [(apply('word = "a"'), apply('word = "b"')), (apply(unset=["gone"]), apply("gone = 2"))],
)
def test_a_change_that_a_later_one_takes_back_says_so(tmp_path: Path, first, second) -> None:
    with scene(tmp_path, min_healthy_time="3s") as made:
        made.load("api")
        made.configure("api", "gone = 1\n")
        with pytest.raises(
            ConflictError,
            match=r"was superseded by .*; the new rollout does not include your change",
        ):
            made.host.ask_together(first, second | {"wait_s": 0})
