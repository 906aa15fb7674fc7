"""Tests for the queue of rollout requests that arrive while a group is rolling back.

No request may be lost, and requests must start in order.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import ConflictError
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.queued_request import QueuedRequest, key_of
from supervisor.model.spec.spec import ServiceGroup
from tests.support.gateway.fake_host import FakeHost, become_ready, fake_host

GROUP = ServiceGroup("web", "default")
FIRST, SECOND, THIRD, FOURTH = (
    Ident("acme", "web", f"{number}.0", "20260101000000") for number in range(1, 5)
)
CONFIG_REQUEST = QueuedRequest(
    group=GROUP,
    id="colour",
    target=RolloutTarget(release=None, config=7),
    author="ann@h1",
    reason="colour",
)
RELEASE_REQUEST = QueuedRequest(
    group=GROUP, id="release", target=RolloutTarget(THIRD), author="ben@h2", reason="a fix"
)


def run_during_rollback(path: Path, test: Callable[[FakeHost], Coroutine[Any, Any, None]]) -> None:
    """Run a test coroutine on a host whose group is rolling back from release 2.0 to 1.0."""

    async def run() -> None:
        async with fake_host(path) as host:

            async def put(
                key: str,
                body: bytes | None,
                *,
                expect: int | None,
                revision: int | None = None,
                **_,
            ) -> None:
                await asyncio.sleep(0)  # Simulate the disk write.
                host.ring.node.adopt(
                    host.ring.node.draft(
                        key, body, expect=expect, revision=revision, now=clock.now()
                    ),
                    clock.now(),
                )

            host.ring.put = put
            host.rollouts.own_member_id = host.proposer.own_member_id = host.ring.key.id
            become_ready(host.load(str(FIRST)))
            proposal = await host.proposer.propose(
                GROUP, RolloutTarget(SECOND), by="ann", why="an update"
            )
            await host.proposer.write_command(
                proposal, lambda current: dataclasses.replace(current, mode=Mode.BACK)
            )
            assert host.rollouts.get_if_rolling_back(GROUP) is not None
            host.proposer.pending_requests.clear()
            await test(host)

    asyncio.run(run())


async def finish_rollback(host: FakeHost) -> None:
    rollout = host.rollouts.get_rollout(GROUP)
    assert rollout is not None
    await host.ring.put(
        document.key_of(GROUP), rollout.with_result(Result.ABORTED, ()).body(), expect=None
    )


def test_concurrent_requests_are_merged(tmp_path: Path) -> None:
    async def test(host: FakeHost) -> None:
        await asyncio.gather(
            host.proposer.queue.enqueue(CONFIG_REQUEST),
            host.proposer.queue.enqueue(RELEASE_REQUEST),
        )
        queued = host.proposer.queue.get_request(GROUP)
        assert queued is not None
        assert queued.target == RolloutTarget(THIRD, config=7)

    run_during_rollback(tmp_path, test)


def test_request_is_not_merged_into_one_that_has_already_started(tmp_path: Path) -> None:
    """The first request became the current rollout and failed before its record was removed."""

    async def test(host: FakeHost) -> None:
        rollback = host.rollouts.get_if_rolling_back(GROUP)
        assert rollback is not None
        await host.proposer.queue.enqueue(replace(CONFIG_REQUEST, id=rollback.id))
        await host.proposer.queue.enqueue(RELEASE_REQUEST)
        assert host.proposer.queue.get_request(GROUP) == RELEASE_REQUEST

    run_during_rollback(tmp_path, test)


def test_request_that_arrives_while_another_starts_stays_queued(
    tmp_path: Path,
) -> None:
    async def test(host: FakeHost) -> None:
        await host.proposer.queue.enqueue(CONFIG_REQUEST)
        await finish_rollback(host)

        async def start(_: QueuedRequest) -> None:
            await host.ring.put(key_of(GROUP), RELEASE_REQUEST.body(), expect=None)

        await host.proposer.queue.start_due(start)
        assert host.proposer.queue.get_request(GROUP) == RELEASE_REQUEST

    run_during_rollback(tmp_path, test)


def test_request_stays_queued_if_it_loses_a_race_with_another_rollout(tmp_path: Path) -> None:
    """The channel poller proposes a release at the same moment."""

    async def test(host: FakeHost) -> None:
        await host.proposer.queue.enqueue(RELEASE_REQUEST)
        await finish_rollback(host)

        async def start(_: QueuedRequest) -> None:
            await host.proposer.propose(
                GROUP, RolloutTarget(FOURTH), by="channel stable", why="it is newer", head=FOURTH
            )
            raise ConflictError("change of web.default", "was changed by another command meanwhile")

        await host.proposer.queue.start_due(start)
        assert host.proposer.queue.get_request(GROUP) == RELEASE_REQUEST

    run_during_rollback(tmp_path, test)


def test_a_host_that_cannot_read_the_rollout_leaves_the_request_to_others(tmp_path: Path) -> None:
    """The host cannot know whether the rollback has finished."""

    async def test(host: FakeHost) -> None:
        await host.proposer.queue.enqueue(RELEASE_REQUEST)
        await host.ring.put(
            document.key_of(GROUP), encode({"id": "of a later version", "attempt": 1}), expect=None
        )
        await host.proposer.process_requests()
        assert host.proposer.queue.get_request(GROUP) == RELEASE_REQUEST

    run_during_rollback(tmp_path, test)


def test_later_request_supersedes_the_queued_request(tmp_path: Path) -> None:
    """The later request arrives after the rollback ends but before the queued request starts."""

    async def test(host: FakeHost) -> None:
        await host.proposer.propose(GROUP, RolloutTarget(THIRD), by="ann", why="a fix")
        await finish_rollback(host)
        await host.proposer.propose(GROUP, RolloutTarget(FOURTH), by="ann", why="a better one")
        await host.proposer.process_requests()
        rollout = host.rollouts.get_rollout(GROUP)
        assert rollout is not None
        assert rollout.target.release == FOURTH
        assert host.proposer.queue.get_request(GROUP) is None

    run_during_rollback(tmp_path, test)


def test_overwritten_request_is_queued_again_with_a_new_id(tmp_path: Path) -> None:
    """With its old ID, the request would be considered complete once the rollback finishes."""

    async def test(host: FakeHost) -> None:
        await host.proposer.propose(GROUP, RolloutTarget(THIRD), by="ann", why="a fix")
        rollback, queued = host.rollouts.get_rollout(GROUP), host.proposer.queue.get_request(GROUP)
        assert rollback is not None
        assert queued is not None
        await finish_rollback(host)
        await host.proposer.process_requests()
        # A host that has not seen the request start overwrites the rollout.
        await host.ring.put(document.key_of(GROUP), rollback.body(), expect=None)
        await host.proposer.process_requests()
        requeued = host.proposer.queue.get_request(GROUP)
        assert requeued is not None
        assert requeued.target == RolloutTarget(THIRD)
        assert requeued.id != queued.id

    run_during_rollback(tmp_path, test)
