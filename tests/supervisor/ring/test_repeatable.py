"""Commands that change a document of the ring while another write of it is on its way to the disk."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from hart.errors import ConflictError
from hart.limits import RING_WRITE_TRIES
from hart.root import Root
from supervisor.restore.driver import RestoreDriver
from supervisor.ring.afresh import afresh
from tests.supervisor.restore.scene import scene
from tests.supervisor.simulated_supervisor import Simulated, simulated


def meanwhile(host: Simulated, key: str):
    """Just before the next write of the document, another one stores it again."""
    ring, put, waiting = host.inside.ring, host.inside.ring.put, [key]

    async def second(name, body, **how):
        if name in waiting:
            waiting.remove(name)
            await put(name, host.inside.records.get(name).body, expect=None)
        return await put(name, body, **how)

    return patch.object(ring, "put", second)


def test_an_undo_begins_while_the_end_of_the_restore_is_stored(tmp_path: Path) -> None:
    with scene(tmp_path) as made:
        made.load("api")
        at = made.moment()
        made.deploy("api", 2)
        made.restore(at)
        with patch.object(RestoreDriver, "_drives", return_value=False), meanwhile(made.host, "ring/restore"):
            made.restore(undo=True, wait_s=0)
        assert made.host.ask("deploy restore status", wait_s=60)["undo"]
        assert made.running("api").release == 2


@pytest.fixture
def host(tmp_path: Path):
    with simulated(Root(tmp_path), in_ring=True, keyed=True) as found:
        yield found


@pytest.mark.parametrize(
    ("command", "fields", "count"),
    [
        ("ring token create", {}, lambda host: len(host.ask("ring token list")["rows"])),
        ("sup token create", {"name": "ann"}, lambda host: len(host.ask("sup token list"))),
        ("incident silence", {"matchers": ["host=*"], "for_s": 60}, lambda host: len(host.ask("incident list")["silences"])),
    ],
)
def test_commands_at_the_same_time_all_take_effect(host: Simulated, command, fields, count) -> None:
    host.ask_together(*[{"command": command, **fields}] * 10)
    assert count(host) == 10


def test_a_token_is_revoked_while_a_host_joins_with_it(host: Simulated) -> None:
    made = host.ask("ring token create", uses=5)
    with meanwhile(host, "ring/join"):
        host.ask("ring token revoke", id=made["id"])
    assert not host.ask("ring token list")["rows"]


def test_keys_that_are_added_at_the_same_time_are_both_kept(host: Simulated) -> None:
    host.ask_together(*[{"command": "ring key add", "wait_s": 0}] * 2)
    assert len(host.inside.ring.keyring.key_ids) == 3


@pytest.mark.asyncio
@pytest.mark.parametrize(("data", "tries"), [({"current": 3}, RING_WRITE_TRIES), ({}, 1)])
async def test_only_a_newer_revision_is_a_reason_to_repeat_and_not_for_ever(data, tries) -> None:
    seen = []

    async def attempt():
        seen.append(1)
        raise ConflictError("document", "is in the way", **data)

    with pytest.raises(ConflictError):
        await afresh(attempt)
    assert len(seen) == tries
