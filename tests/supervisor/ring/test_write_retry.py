"""Tests for commands that race with another write to the same ring document on the same host.

A command whose compare-and-set fails must reread the document and try again.

`harness.deploy("api", 2)` deploys release 2. The result of `harness.running` starts with the
running release's number and the value of its `word` setting.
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
from supervisor.base import clock
from supervisor.certificates.core import documents
from supervisor.certificates.core.documents import Authority, CertificateRequest, Stage
from supervisor.cluster.rollout.core.document import Mode, key_of
from supervisor.features.restore.driver import RestoreDriver
from supervisor.gossip.concurrency.lineage import decode_fields, parse_version
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.groups import config
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.write_retry import RING_WRITE_TRIES, retry_on_stale_write
from tests.support.errors import raises_error
from tests.support.rollouts.restoring_supervisor import (
    install_numbered_release,
    make_release_ident,
    restore_harness,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

GROUP = "api.default"
ROLLOUT_KEY = key_of(ServiceGroup.parse(GROUP))


def competing_write(host: SimulatedSupervisor, key: str, change=lambda body: body):
    """Insert a competing write just before the next write to `key`."""
    ring, put, pending_keys = host.internals.ring, host.internals.ring.put, [key]

    async def racing_put(name, body, **options):
        if name in pending_keys:
            pending_keys.remove(name)
            await put(name, change(host.internals.records.get(name).body), expect=None)
        return await put(name, body, **options)

    return patch.object(ring, "put", racing_put)


def test_undo_of_a_restore_is_retried_after_a_competing_write(tmp_path: Path) -> None:
    with restore_harness(tmp_path) as harness:
        harness.load("api")
        timestamp = harness.mark_restore_point()
        harness.deploy("api", 2)
        harness.restore(timestamp)
        with (
            patch.object(RestoreDriver, "_is_driver", return_value=False),
            competing_write(harness.host, "ring/restore"),
        ):
            harness.restore(undo=True, wait_s=0)
        assert harness.host.send_command("deploy restore status", wait_s=60)["undo"]
        assert harness.running("api").release == 2


@pytest.fixture
def host(tmp_path: Path):
    with simulated(Root(tmp_path), in_ring=True, keyed=True) as supervisor:
        yield supervisor


@pytest.mark.parametrize(
    ("command", "fields", "count"),
    [
        ("ring token create", {}, lambda host: len(host.send_command("ring token list")["rows"])),
        (
            "sup token create",
            {"name": "ann"},
            lambda host: len(host.send_command("sup token list")),
        ),
        (
            "incident silence",
            {"matchers": ["host=*"], "for_s": 60},
            lambda host: len(host.send_command("incident list")["silences"]),
        ),
    ],
)
def test_concurrent_commands_all_take_effect(
    host: SimulatedSupervisor, command, fields, count
) -> None:
    host.send_concurrently(*[{"command": command, **fields}] * 10)
    assert count(host) == 10


def test_a_token_is_revoked_while_a_host_joins_with_it(host: SimulatedSupervisor) -> None:
    token = host.send_command("ring token create", uses=5)
    with competing_write(host, "ring/join"):
        host.send_command("ring token revoke", id=token["id"])
    assert not host.send_command("ring token list")["rows"]


def test_keys_that_are_added_at_the_same_time_are_both_kept(host: SimulatedSupervisor) -> None:
    host.send_concurrently(*[{"command": "ring key add", "wait_s": 0}] * 2)
    # The ring started with one key.
    assert len(host.internals.ring.keyring.key_ids) == 3


@pytest.mark.parametrize(("verb", "key_count"), [("add", 3), ("use", 2), ("remove", 1)])
def test_key_exclusion_preserves_a_concurrent_key_change(
    host: SimulatedSupervisor, verb: str, key_count: int
) -> None:
    """The ring has three keys. One command removes `first` while another runs `verb`."""
    host.send_command("ring token create")
    first, second = (host.send_command("ring key add", wait_s=0)["key"] for _ in range(2))
    other = {"command": f"ring key {verb}", "wait_s": 0} | (
        {"key": second} if verb != "add" else {}
    )
    host.send_concurrently(
        other, {"command": "ring key remove", "key": first, "exclude": True, "wait_s": 0}
    )
    in_use = {key["id"]: key["in_use"] for key in host.send_command("ring key list")["keys"]}
    assert len(in_use) == key_count
    assert first not in in_use
    if verb == "use":
        assert in_use[second] is True
    else:
        assert in_use.get(second, False) is False


@pytest.fixture
def harness(tmp_path: Path):
    with restore_harness(tmp_path, min_healthy_time="3s") as instance:
        instance.load("api")
        yield instance


@pytest.mark.parametrize(
    ("verb", "mode"), [("pause", "paused"), ("abort", "back"), ("rollback", "back")]
)
def test_rollout_command_is_retried_after_a_competing_write(harness, verb: str, mode: str) -> None:
    harness.deploy("api", 2, wait_s=0)
    with competing_write(harness.host, ROLLOUT_KEY):
        harness.host.send_command(f"deploy {verb}", group="api", wait_s=0)
    assert harness.host.internals.rollouts.get_rollout(ServiceGroup.parse(GROUP)).mode == mode


def test_rollout_start_is_retried_but_does_not_replace_an_unseen_rollout(
    harness,
) -> None:
    harness.deploy("api", 2)
    with competing_write(harness.host, ROLLOUT_KEY):
        harness.deploy("api", 3)
    # This time, the competing write is a different rollout, which the command has not seen.
    other = dataclasses.replace(
        harness.host.internals.rollouts.get_rollout(ServiceGroup.parse(GROUP)),
        id="0123456789abcdef",
    )
    with (
        competing_write(harness.host, ROLLOUT_KEY, lambda _: other.body()),
        raises_error("conflict", thing="rollout of api.default", stale=False),
    ):
        harness.deploy("api", 4)
    assert harness.running("api").release == 3


def test_restore_resumes_a_paused_rollout_despite_a_competing_write(harness) -> None:
    timestamp = harness.mark_restore_point()
    harness.deploy("api", 2)
    harness.deploy("api", 1, wait_s=0)
    harness.host.send_command("deploy pause", group="api")
    with competing_write(harness.host, ROLLOUT_KEY):
        assert harness.restore(timestamp)["result"] == "done"


def test_concurrent_configurations_are_merged(harness) -> None:
    keys = [f"key{number}" for number in range(4)]
    harness.host.send_concurrently(
        *(
            {"command": "config apply", "group": GROUP, "body": f"{key} = 1".encode(), "wait_s": 0}
            for key in keys
        )
    )
    harness.host.wait(30)
    assert [
        key
        for key in keys
        if key in harness.host.internals.proposer.latest_config(ServiceGroup.parse(GROUP)).text
    ] == keys


def test_a_configuration_that_comes_with_a_release_is_merged_too(harness) -> None:
    with_release = {
        "command": "deploy start",
        "group": GROUP,
        "release": install_numbered_release(harness.host.root, "api", 2),
        "body": b'word = "new"',
    }
    harness.host.send_concurrently(
        with_release, {"command": "config apply", "group": GROUP, "body": b"other = 1", "wait_s": 0}
    )
    harness.host.wait(30)
    assert harness.running("api")[:2] == (2, "new")
    assert "other" in harness.host.internals.proposer.latest_config(ServiceGroup.parse(GROUP)).text


def test_concurrent_uploads_get_distinct_versions(harness) -> None:
    uploads = (
        {"command": "file upload", "group": GROUP, "name": "f", "data": data, "wait_s": 0}
        for data in (b"a", b"b")
    )
    assert [response["version"] for response in harness.host.send_concurrently(*uploads)] == [1, 2]


def store(host: SimulatedSupervisor, key: str, body: bytes) -> None:
    host.soon(
        lambda: host.internals.tasks.create_task(host.internals.ring.put(key, body, expect=None))
    )
    host.wait(0.1)


def test_secret_is_deleted_despite_a_competing_write(harness) -> None:
    host, key = harness.host, sealed.record_key(GROUP, "pin")
    store(
        host,
        key,
        sealed.seal(GROUP, "pin", "1", [host.internals.ring.identity.key.public_key]).encode_body(),
    )
    with competing_write(host, key):
        host.send_command("config secret-readers", group=GROUP, forget=["pin"])
    assert host.internals.records.get(key).body is None


@pytest.mark.parametrize("is_uploaded", [True, False])
def test_concurrently_uploaded_or_removed_certificate_is_not_renewed(
    harness, is_uploaded: bool
) -> None:
    host, key = harness.host, documents.request_key(GROUP, "a.example.com")
    issued = CertificateRequest(stage=Stage.DONE, changed_at=1.0, expires_at=2e9)
    store(host, documents.authority_key(GROUP), Authority(directory="internal").body())
    store(host, key, documents.encode_request(issued))
    secret = documents.secret_name("a.example.com")
    store(
        host,
        sealed.record_key(GROUP, secret),
        sealed.seal(GROUP, secret, "chain", [MemberKey(b"o" * 32).public_key]).encode_body(),
    )
    body = documents.encode_request(replace(issued, is_uploaded=True)) if is_uploaded else None
    with (
        competing_write(host, key, lambda _: body),
        pytest.raises(ConflictError if is_uploaded else NotFoundError),
    ):
        host.send_command("certificate renew", group=GROUP, names=["a.example.com"], wait_s=0)
    assert parse_version(host.internals.records.get(key)).fields == decode_fields(body)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("data", "tries"), [({"stale": True}, RING_WRITE_TRIES), ({"current": 3}, 1)]
)
async def test_only_stale_writes_are_retried_and_retries_are_limited(data, tries) -> None:
    attempts = []

    async def attempt():
        attempts.append(1)
        raise ConflictError("document", "is in the way", **data)

    with pytest.raises(ConflictError):
        await retry_on_stale_write(attempt)()
    assert len(attempts) == tries


def test_urgent_request_starts_a_new_rollout_after_a_concurrent_abort(harness) -> None:
    harness.deploy("api", 2, wait_s=0)
    group, inside = ServiceGroup.parse(GROUP), harness.host.internals
    aborted = inside.rollouts.get_rollout(group).with_command("aborted by bob", mode=Mode.BACK)
    with competing_write(harness.host, ROLLOUT_KEY, lambda _: aborted.body()):
        # `now` makes the request urgent, and `despite` overrides the release's quarantine.
        harness.deploy("api", 2, now=True, despite=True, wait_s=0)
    harness.host.wait(30)
    assert harness.running("api").release == 2


def test_rollback_undoes_a_rollout_that_finishes_concurrently(harness) -> None:
    harness.deploy("api", 2)
    finished = harness.host.internals.rollouts.get_rollout(ServiceGroup.parse(GROUP))
    harness.deploy("api", 3, wait_s=0)
    ended = dataclasses.replace(
        harness.host.internals.rollouts.get_rollout(finished.group), result=finished.result
    )
    with competing_write(harness.host, ROLLOUT_KEY, lambda _: ended.body()):
        harness.host.send_command("deploy rollback", group="api", wait_s=0)
    assert harness.host.internals.rollouts.get_rollout(finished.group).mode is Mode.UNDO


def test_release_configuration_is_stored_despite_a_competing_write(harness) -> None:
    harness.configure("api", "other = 1", wait_s=60)
    with competing_write(harness.host, config.make_config_key(ServiceGroup.parse(GROUP))):
        harness.deploy("api", 2, body=b'word = "new"')
    assert harness.running("api")[:2] == (2, "new")


def time_revert_during(harness, **slow_request) -> float:
    """Return how many seconds `config revert` takes while a slow command is running."""
    host = harness.host
    for word in ("good", "bad"):
        harness.configure("api", f'word = "{word}"', wait_s=60)
    host.soon(
        lambda: host.internals.tasks.create_task(
            dispatch_ignoring_errors(host, {"group": GROUP, "wait_s": 0, **slow_request})
        )
    )
    host.wait(1)
    began = clock.now()
    host.send_command("config revert", group=GROUP, version=1, wait_s=0)
    elapsed_s = clock.now() - began
    host.wait(200)
    return elapsed_s


async def dispatch_ignoring_errors(host: SimulatedSupervisor, request) -> None:
    with suppress(SteadError):
        await table.dispatch_request(host.internals, request, host.progress_messages.append)


def test_revert_is_not_blocked_by_a_download(harness) -> None:
    depots, release = harness.host.internals.depots, make_release_ident("api", 2)

    async def install(*_, **__):
        await asyncio.sleep(100)
        return harness.host.internals.installed_packages.get(
            Ident.parse(install_numbered_release(harness.host.root, "api", 2))
        )

    with (
        patch.object(depots, "install", install),
        patch("supervisor.api.commands.rollouts.deploy_request.refuse_unknown_release"),
    ):
        assert (
            time_revert_during(harness, command="deploy start", release=release, body=b"other = 1")
            < 1
        )
    assert harness.running("api")[:2] == (2, "good")


def test_revert_is_not_blocked_by_another_commands_secret_lookup(harness) -> None:
    async def read(*_):
        await asyncio.sleep(100)
        raise UnavailableError("secret", "no answer")

    with patch.object(
        type(harness.host.internals.secrets._sources), "read", side_effect=read
    ) as read_mock:
        assert (
            time_revert_during(
                harness, command="config apply", body=b'pin = { secret = "env:PIN" }'
            )
            < 1
        )
    assert read_mock.called
