"""Tests that a rollout and an Auto Scaling instance refresh wait for each other.

During a refresh the service group is frozen, which means that no host starts an update.
"""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

from steadlib.errors import DeniedError
from supervisor.base import clock
from supervisor.cluster.rollout import freeze
from supervisor.features.clouds.aws.scaling.refresh_freeze import RefreshFreeze
from supervisor.model.spec.spec import ServiceGroup

WEB = ServiceGroup.parse("web.default")


class FakeHost:
    """A host in a rollout. `refresh` describes the active refresh; None makes the call fail."""

    def __init__(self, refresh="instance refresh 1"):
        self.documents, self.query_count, self.refresh = {}, 0, refresh
        self.records = self.ring = self
        self.is_locked = False
        self.rollout_wakeup = asyncio.Event()
        self.refreshes = RefreshFreeze(self, self.describe_refresh)

    def get(self, key):
        return self.documents.get(key)

    async def put(self, key, body, *, expect):
        assert expect == (self.documents[key].version.major if key in self.documents else 0)
        self.documents[key] = SimpleNamespace(body=body, version=SimpleNamespace(major=expect + 1))

    async def describe_refresh(self):
        self.query_count += 1
        if self.refresh is None:
            raise DeniedError("AWS", "this host's role may not call it")
        return self.refresh

    def try_update(self):
        """Return the wait reasons before and after querying AWS, and the freeze description."""
        reasons = [self.refreshes.get_rollout_wait_reason(WEB)]
        with suppress(DeniedError):
            asyncio.run(self.refreshes.handle_check_request())
        return [
            *reasons,
            self.refreshes.get_rollout_wait_reason(WEB),
            freeze.describe_freeze(self, WEB, clock.wall()),
        ]


CHECKING = "it is checking whether an Auto Scaling instance refresh is in progress"


def test_update_starts_only_after_aws_reports_no_active_refresh():
    """Otherwise a refresh and a rollout that start together could both take hosts out of
    service.
    """
    host = FakeHost(refresh="")
    reason_before, reason_after, freeze_reason = host.try_update()
    assert reason_before == CHECKING
    assert reason_after == freeze_reason == ""
    assert host.query_count == 1


def test_a_refresh_freezes_the_rollout():
    reason_before, reason_after, freeze_reason = FakeHost().try_update()
    assert (reason_before, reason_after) == (CHECKING, CHECKING)
    assert freeze_reason.startswith(
        "web.default is frozen by Auto Scaling (instance refresh 1) until 2"  # A year follows.
    )


def test_update_starts_if_the_aws_query_fails():
    reason_before, reason_after, freeze_reason = FakeHost(refresh=None).try_update()
    assert reason_before == CHECKING
    assert reason_after == freeze_reason == ""


def test_operator_freeze_is_not_overwritten():
    host = FakeHost()
    body = freeze.Freeze(author="ana").body()
    host.documents[freeze.key_of(WEB)] = SimpleNamespace(
        body=body, version=SimpleNamespace(major=4)
    )
    assert host.try_update()[2].startswith("web.default is frozen by ana")
