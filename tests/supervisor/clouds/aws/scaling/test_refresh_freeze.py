"""A rollout and an instance refresh wait for each other."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from steadlib.errors import DeniedError
from supervisor.base import clock
from supervisor.clouds.aws.scaling.refresh_freeze import RefreshFreeze
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.model.spec.spec import ServiceGroup

WEB = ServiceGroup.parse("web.default")
ME, OTHER = bytes([1]) * 16, bytes([2]) * 16


class Host:
    """A host of two; the roster of the rollout has both. `step`: of the other one."""

    def __init__(self, refresh="instance refresh 1", *, going=True, step=RolloutStep.PREPARED):
        self.documents, self.asked, self.refresh = {}, 0, refresh
        self.sys = SimpleNamespace(member_id=ME.hex())
        self.services = {"web": SimpleNamespace(spec=SimpleNamespace(service_group=WEB))}
        self.records = self.ring = self
        self.is_locked = False
        self.rollout_wakeup = asyncio.Event()
        change = SimpleNamespace(
            open=going,
            roster=[SimpleNamespace(id=ME, name="me"), SimpleNamespace(id=OTHER, name="other")],
        )
        view = SimpleNamespace(
            reports={
                ME: SimpleNamespace(step=RolloutStep.SWITCHING),
                OTHER: SimpleNamespace(step=step),
            }
        )
        self.refreshes = RefreshFreeze(
            self, SimpleNamespace(get_rollout=lambda _: change, view=lambda _: view), self.ask
        )

    def get(self, key):
        return self.documents.get(key)

    async def put(self, key, body, *, expect):
        assert expect == (self.documents[key].version.major if key in self.documents else 0)
        self.documents[key] = SimpleNamespace(body=body, version=SimpleNamespace(major=expect + 1))

    async def ask(self):
        self.asked += 1
        if self.refresh is None:
            raise DeniedError("AWS", "this host's role may not call it")
        return self.refresh

    def begin(self):
        """Why the turn waits: at first, after the answer, and why the group is frozen."""
        found = [self.refreshes.get_rollout_wait_reason(WEB)]
        with suppress(DeniedError):
            asyncio.run(self.refreshes.handle_check_request())
        return [
            *found,
            self.refreshes.get_rollout_wait_reason(WEB),
            freeze.describe_freeze(self, WEB, clock.wall()),
        ]


ASKS = "it is checking whether an Auto Scaling instance refresh is in progress"


def test_a_turn_begins_only_after_aws_has_said_that_no_hosts_are_being_replaced():
    """So a refresh and a rollout that begin in the same seconds do not both take hosts away."""
    host = Host("")
    assert (host.begin(), host.asked) == ([ASKS, "", ""], 1)


def test_a_refresh_freezes_the_rollout():
    waits, still, frozen = Host().begin()
    assert (waits, still) == (ASKS, ASKS)
    assert frozen.startswith("web.default is frozen by Auto Scaling (instance refresh 1) until 2")


def test_without_an_answer_the_turn_begins():
    assert Host(None).begin() == [ASKS, "", ""]


def test_a_persons_freeze_stays():
    host = Host()
    body = freeze.Freeze(author="ana").body()
    host.documents[freeze.key_of(WEB)] = SimpleNamespace(
        body=body, version=SimpleNamespace(major=4)
    )
    assert host.begin()[2].startswith("web.default is frozen by ana")


def test_a_host_that_a_refresh_replaces_serves_until_the_turn_of_another_has_ended():
    host = Host(step=RolloutStep.SWITCHING)
    assert (
        asyncio.run(host.refreshes.get_shutdown_delay_reason())
        == "instance refresh 1 is waiting for a rollout to finish updating other"
    )
    assert asyncio.run(host.refreshes.get_shutdown_delay_reason())
    assert host.asked == 1


@pytest.mark.parametrize("refresh", ["", None])
def test_a_host_that_is_scaled_in_stops_at_once(refresh):
    assert (
        asyncio.run(Host(refresh, step=RolloutStep.SWITCHING).refreshes.get_shutdown_delay_reason())
        == ""
    )


def test_without_a_rollout_nothing_is_asked():
    host = Host(going=False)
    assert (asyncio.run(host.refreshes.get_shutdown_delay_reason()), host.asked) == ("", 0)
