"""Requests that the ring keeps while a group's rollout goes back: none is lost, and they begin in
their order.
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
CONFIG = QueuedRequest(
    group=GROUP, id="colour", target=RolloutTarget(None, 7), author="ann@h1", reason="colour"
)
RELEASE = QueuedRequest(
    group=GROUP, id="release", target=RolloutTarget(THIRD), author="ben@h2", reason="a fix"
)


def in_a_group_that_goes_back(
    path: Path, test: Callable[[FakeHost], Coroutine[Any, Any, None]]
) -> None:
    """The group web.default has release 1.0, and its rollout to 2.0 goes back."""

    async def run() -> None:
        async with fake_host(path) as home:

            async def put(
                key: str,
                body: bytes | None,
                *,
                expect: int | None,
                revision: int | None = None,
                **_,
            ) -> None:
                await asyncio.sleep(0)  # the disk
                home.ring.node.adopt(
                    home.ring.node.draft(
                        key, body, expect=expect, revision=revision, now=clock.now()
                    ),
                    clock.now(),
                )

            home.ring.put = put
            home.rollouts.own_member_id = home.proposer.own_member_id = home.ring.key.id
            become_ready(home.load(str(FIRST)))
            made = await home.proposer.propose(
                GROUP, RolloutTarget(SECOND), by="ann", why="an update"
            )
            await home.proposer.write_command(
                made, lambda over: dataclasses.replace(over, mode=Mode.BACK)
            )
            assert home.rollouts.get_if_rolling_back(GROUP) is not None
            home.proposer.pending_requests.clear()
            await test(home)

    asyncio.run(run())


async def end_the_way_back(home: FakeHost) -> None:
    change = home.rollouts.get_rollout(GROUP)
    assert change is not None
    await home.ring.put(
        document.key_of(GROUP), change.with_result(Result.ABORTED, ()).body(), expect=None
    )


def test_requests_of_the_same_moment_are_merged(tmp_path: Path) -> None:
    async def test(home: FakeHost) -> None:
        await asyncio.gather(
            home.proposer.queue.enqueue(CONFIG), home.proposer.queue.enqueue(RELEASE)
        )
        kept = home.proposer.queue.get_request(GROUP)
        assert kept is not None
        assert kept.target == RolloutTarget(THIRD, 7)

    in_a_group_that_goes_back(tmp_path, test)


def test_a_request_after_one_that_has_begun_is_kept_by_itself(tmp_path: Path) -> None:
    """The first one is this rollout, which has failed too, before its record was removed."""

    async def test(home: FakeHost) -> None:
        going = home.rollouts.get_if_rolling_back(GROUP)
        assert going is not None
        await home.proposer.queue.enqueue(replace(CONFIG, id=going.id))
        await home.proposer.queue.enqueue(RELEASE)
        assert home.proposer.queue.get_request(GROUP) == RELEASE

    in_a_group_that_goes_back(tmp_path, test)


def test_a_request_that_comes_while_another_one_begins_is_not_removed_with_it(
    tmp_path: Path,
) -> None:
    async def test(home: FakeHost) -> None:
        await home.proposer.queue.enqueue(CONFIG)
        await end_the_way_back(home)

        async def start(_: QueuedRequest) -> None:
            await home.ring.put(key_of(GROUP), RELEASE.body(), expect=None)

        await home.proposer.queue.start_due(start)
        assert home.proposer.queue.get_request(GROUP) == RELEASE

    in_a_group_that_goes_back(tmp_path, test)


def test_a_request_that_another_rollout_has_overtaken_is_tried_again(tmp_path: Path) -> None:
    """The channel is followed again in the same moment."""

    async def test(home: FakeHost) -> None:
        await home.proposer.queue.enqueue(RELEASE)
        await end_the_way_back(home)

        async def start(_: QueuedRequest) -> None:
            await home.proposer.propose(
                GROUP, RolloutTarget(FOURTH), by="channel stable", why="it is newer", head=FOURTH
            )
            raise ConflictError("change of web.default", "was changed by another command meanwhile")

        await home.proposer.queue.start_due(start)
        assert home.proposer.queue.get_request(GROUP) == RELEASE

    in_a_group_that_goes_back(tmp_path, test)


def test_a_host_that_cannot_read_the_rollout_leaves_the_request_to_others(tmp_path: Path) -> None:
    """It cannot know whether the way back has ended."""

    async def test(home: FakeHost) -> None:
        await home.proposer.queue.enqueue(RELEASE)
        await home.ring.put(
            document.key_of(GROUP), encode({"id": "of a later version", "attempt": 1}), expect=None
        )
        await home.proposer.process_requests()
        assert home.proposer.queue.get_request(GROUP) == RELEASE

    in_a_group_that_goes_back(tmp_path, test)


def test_a_later_request_comes_after_the_one_that_was_kept(tmp_path: Path) -> None:
    """Also in the moment between the end of the way back and the start of the kept one, which would
    replace it.
    """

    async def test(home: FakeHost) -> None:
        await home.proposer.propose(GROUP, RolloutTarget(THIRD), by="ann", why="a fix")
        await end_the_way_back(home)
        await home.proposer.propose(GROUP, RolloutTarget(FOURTH), by="ann", why="a better one")
        await home.proposer.process_requests()
        change = home.rollouts.get_rollout(GROUP)
        assert change is not None
        assert change.target.release == FOURTH
        assert home.proposer.queue.get_request(GROUP) is None

    in_a_group_that_goes_back(tmp_path, test)


def test_a_kept_request_that_was_overtaken_is_kept_as_another_one(tmp_path: Path) -> None:
    """It has begun once, so that it would be taken for done when the way back has ended."""

    async def test(home: FakeHost) -> None:
        await home.proposer.propose(GROUP, RolloutTarget(THIRD), by="ann", why="a fix")
        back, kept = home.rollouts.get_rollout(GROUP), home.proposer.queue.get_request(GROUP)
        assert back is not None
        assert kept is not None
        await end_the_way_back(home)
        await home.proposer.process_requests()
        # of a host that did not know of its start
        await home.ring.put(document.key_of(GROUP), back.body(), expect=None)
        await home.proposer.process_requests()
        again = home.proposer.queue.get_request(GROUP)
        assert again is not None
        assert (again.target, again.id != kept.id) == (RolloutTarget(THIRD), True)

    in_a_group_that_goes_back(tmp_path, test)
