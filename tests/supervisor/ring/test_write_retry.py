"""Commands that change a document of the ring while another write of it is on its way to the
disk.
"""

from __future__ import annotations

import asyncio
import dataclasses
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError
from supervisor.api.commands import table
from supervisor.api.restore.driver import RestoreDriver
from supervisor.base import clock
from supervisor.cluster.certificates.core import documents
from supervisor.cluster.certificates.core.documents import Authority, CertificateRequest, Stage
from supervisor.cluster.rollout.core.document import Mode, key_of
from supervisor.gossip.concurrency.lineage import decode_fields, parse_version
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.groups import config
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.write_retry import RING_WRITE_TRIES, retry_on_stale_write
from tests.support.rollouts.restoring_supervisor import ident, lay, scene
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

GROUP = "api.default"
ROLLOUT = key_of(ServiceGroup.parse(GROUP))


def meanwhile(host: Simulated, key: str, change=lambda body: body):
    """Just before the next write of the document, another one stores it."""
    ring, put, waiting = host.inside.ring, host.inside.ring.put, [key]

    async def second(name, body, **how):
        if name in waiting:
            waiting.remove(name)
            await put(name, change(host.inside.records.get(name).body), expect=None)
        return await put(name, body, **how)

    return patch.object(ring, "put", second)


def test_an_undo_begins_while_the_end_of_the_restore_is_stored(tmp_path: Path) -> None:
    with scene(tmp_path) as made:
        made.load("api")
        at = made.moment()
        made.deploy("api", 2)
        made.restore(at)
        with (
            patch.object(RestoreDriver, "_is_driver", return_value=False),
            meanwhile(made.host, "ring/restore"),
        ):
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
        (
            "incident silence",
            {"matchers": ["host=*"], "for_s": 60},
            lambda host: len(host.ask("incident list")["silences"]),
        ),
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


@pytest.mark.parametrize(("verb", "left"), [("add", 3), ("use", 2), ("remove", 1)])
def test_an_exclusion_keeps_another_change_of_the_keys(
    host: Simulated, verb: str, left: int
) -> None:
    host.ask("ring token create")
    first, second = (host.ask("ring key add", wait_s=0)["key"] for _ in range(2))
    other = {"command": f"ring key {verb}", "wait_s": 0} | (
        {"key": second} if verb != "add" else {}
    )
    host.ask_together(
        other, {"command": "ring key remove", "key": first, "exclude": True, "wait_s": 0}
    )
    in_use = {each["id"]: each["in_use"] for each in host.ask("ring key list")["keys"]}
    assert (len(in_use), first in in_use, in_use.get(second, False)) == (left, False, verb == "use")


@pytest.fixture
def made(tmp_path: Path):
    with scene(tmp_path, min_healthy_time="3s") as found:
        found.load("api")
        yield found


@pytest.mark.parametrize(
    ("verb", "mode"), [("pause", "paused"), ("abort", "back"), ("rollback", "back")]
)
def test_a_rollout_is_commanded_while_its_progress_is_stored(made, verb: str, mode: str) -> None:
    made.deploy("api", 2, wait_s=0)
    with meanwhile(made.host, ROLLOUT):
        made.host.ask(f"deploy {verb}", group="api", wait_s=0)
    assert made.host.inside.rollouts.get_rollout(ServiceGroup.parse(GROUP)).mode == mode


def test_a_rollout_begins_while_the_one_before_is_stored_but_replaces_none_that_it_has_not_seen(
    made,
) -> None:
    made.deploy("api", 2)
    with meanwhile(made.host, ROLLOUT):
        made.deploy("api", 3)
    other = dataclasses.replace(
        made.host.inside.rollouts.get_rollout(ServiceGroup.parse(GROUP)), id="0123456789abcdef"
    )
    with (
        meanwhile(made.host, ROLLOUT, lambda _: other.body()),
        pytest.raises(ConflictError, match="by another command"),
    ):
        made.deploy("api", 4)
    assert made.running("api").release == 3


def test_a_restore_continues_a_paused_rollout_while_that_is_stored(made) -> None:
    at = made.moment()
    made.deploy("api", 2)
    made.deploy("api", 1, wait_s=0)
    made.host.ask("deploy pause", group="api")
    with meanwhile(made.host, ROLLOUT):
        assert made.restore(at)["result"] == "done"


def test_configurations_at_the_same_time_are_all_merged(made) -> None:
    keys = [f"key{number}" for number in range(4)]
    made.host.ask_together(
        *(
            {"command": "config apply", "group": GROUP, "body": f"{key} = 1".encode(), "wait_s": 0}
            for key in keys
        )
    )
    made.host.wait(30)
    assert [
        key
        for key in keys
        if key in made.host.inside.proposer.latest_config(ServiceGroup.parse(GROUP)).text
    ] == keys


def test_a_configuration_that_comes_with_a_release_is_merged_too(made) -> None:
    with_release = {
        "command": "deploy start",
        "group": GROUP,
        "release": lay(made.host.root, "api", 2),
        "body": b'word = "new"',
    }
    made.host.ask_together(
        with_release, {"command": "config apply", "group": GROUP, "body": b"other = 1", "wait_s": 0}
    )
    made.host.wait(30)
    assert made.running("api")[:2] == (2, "new")
    assert "other" in made.host.inside.proposer.latest_config(ServiceGroup.parse(GROUP)).text


def test_files_at_the_same_time_get_a_version_each(made) -> None:
    uploads = (
        {"command": "file upload", "group": GROUP, "name": "f", "data": data, "wait_s": 0}
        for data in (b"a", b"b")
    )
    assert [each["version"] for each in made.host.ask_together(*uploads)] == [1, 2]


def store(host: Simulated, key: str, body: bytes) -> None:
    host.soon(lambda: host.inside.tasks.create_task(host.inside.ring.put(key, body, expect=None)))
    host.wait(0.1)


def test_a_secret_is_forgotten_while_a_new_host_gets_it(made) -> None:
    host, key = made.host, sealed.record_key(GROUP, "pin")
    store(
        host,
        key,
        sealed.seal(GROUP, "pin", "1", [host.inside.ring.identity.key.public_key]).encode_body(),
    )
    with meanwhile(host, key):
        host.ask("config secret-readers", group=GROUP, forget=["pin"])
    assert host.inside.records.get(key).body is None


@pytest.mark.parametrize("own", [True, False])
def test_a_certificate_that_was_given_or_removed_meanwhile_is_not_renewed(made, own: bool) -> None:
    host, key = made.host, documents.request_key(GROUP, "a.example.com")
    done = CertificateRequest(stage=Stage.DONE, changed_at=1.0, expires_at=2e9)
    store(host, documents.authority_key(GROUP), Authority(directory="internal").body())
    store(host, key, documents.encode_request(done))
    secret = documents.secret_name("a.example.com")
    store(
        host,
        sealed.record_key(GROUP, secret),
        sealed.seal(GROUP, secret, "chain", [MemberKey(b"o" * 32).public_key]).encode_body(),
    )
    body = documents.encode_request(replace(done, is_uploaded=True)) if own else None
    with (
        meanwhile(host, key, lambda _: body),
        pytest.raises(ConflictError if own else NotFoundError),
    ):
        host.ask("certificate renew", group=GROUP, names=["a.example.com"], wait_s=0)
    assert parse_version(host.inside.records.get(key)).fields == decode_fields(body)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("data", "tries"), [({"stale": True}, RING_WRITE_TRIES), ({"current": 3}, 1)]
)
async def test_only_a_newer_revision_is_a_reason_to_repeat_and_not_for_ever(data, tries) -> None:
    seen = []

    async def attempt():
        seen.append(1)
        raise ConflictError("document", "is in the way", **data)

    with pytest.raises(ConflictError):
        await retry_on_stale_write(attempt)()
    assert len(seen) == tries


def test_a_rollout_that_turns_back_meanwhile_is_not_hurried_but_asked_for_again(made) -> None:
    made.deploy("api", 2, wait_s=0)
    group, inside = ServiceGroup.parse(GROUP), made.host.inside
    back = inside.rollouts.get_rollout(group).with_command("aborted by bob", mode=Mode.BACK)
    with meanwhile(made.host, ROLLOUT, lambda _: back.body()):
        made.deploy("api", 2, now=True, despite=True, wait_s=0)
    made.host.wait(30)
    assert made.running("api").release == 2


def test_a_rollback_undoes_a_rollout_whose_end_is_stored_meanwhile(made) -> None:
    made.deploy("api", 2)
    done = made.host.inside.rollouts.get_rollout(ServiceGroup.parse(GROUP))
    made.deploy("api", 3, wait_s=0)
    ended = dataclasses.replace(
        made.host.inside.rollouts.get_rollout(done.group), result=done.result
    )
    with meanwhile(made.host, ROLLOUT, lambda _: ended.body()):
        made.host.ask("deploy rollback", group="api", wait_s=0)
    assert made.host.inside.rollouts.get_rollout(done.group).mode is Mode.UNDO


def test_a_configuration_for_a_release_is_stored_while_another_one_is(made) -> None:
    made.configure("api", "other = 1", wait_s=60)
    with meanwhile(made.host, config.make_config_key(ServiceGroup.parse(GROUP))):
        made.deploy("api", 2, body=b'word = "new"')
    assert made.running("api")[:2] == (2, "new")


def seconds_of_a_revert_beside(made, **slow) -> float:
    """The other command has come just before."""
    host = made.host
    for word in ("good", "bad"):
        made.configure("api", f'word = "{word}"', wait_s=60)
    host.soon(
        lambda: host.inside.tasks.create_task(answered(host, {"group": GROUP, "wait_s": 0, **slow}))
    )
    host.wait(1)
    began = clock.now()
    host.ask("config revert", group=GROUP, version=1, wait_s=0)
    took = clock.now() - began
    host.wait(200)
    return took


async def answered(host: Simulated, request) -> None:
    with suppress(SteadError):
        await table.dispatch_request(host.inside, request, host.said.append)


def test_a_revert_waits_for_no_download(made) -> None:
    depots, release = made.host.inside.depots, ident("api", 2)

    async def install(*_, **__):
        await asyncio.sleep(100)
        return made.host.inside.installed_packages.get(Ident.parse(lay(made.host.root, "api", 2)))

    with (
        patch.object(depots, "install", install),
        patch("supervisor.api.commands.rollouts.deploy_request.refuse_unknown_release"),
    ):
        assert (
            seconds_of_a_revert_beside(
                made, command="deploy start", release=release, body=b"other = 1"
            )
            < 1
        )
    assert made.running("api")[:2] == (2, "good")


def test_a_revert_waits_for_no_secret_of_another_change(made) -> None:
    async def read(*_):
        await asyncio.sleep(100)
        raise UnavailableError("secret", "no answer")

    with patch.object(type(made.host.inside.secrets._sources), "read", side_effect=read) as asked:
        assert (
            seconds_of_a_revert_beside(
                made, command="config apply", body=b'pin = { secret = "env:PIN" }'
            )
            < 1
        )
    assert asked.called
