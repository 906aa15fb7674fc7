"""A deployment succeeds only if no host may still admit a removed operator."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from stead.hosts import operator_confirmation
from stead.hosts.protocol import ABILITIES
from stead.project.hosts import Host
from stead.project.steps import operators
from steadlib.errors import DeniedError
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.lock import GetLock, LockStatus
from supervisor.model.messages.ring import ListMembers
from tests.support.errors import raises_error
from tests.support.projects.fake_agent import FakeAgent
from tests.support.projects.fake_deployments import FIRST, PROJECT, deploy, ring

__all__ = ["ring"]  # Fixtures.


@pytest.fixture(autouse=True)
def _skip_wait(monkeypatch):
    monkeypatch.setattr(operator_confirmation, "WAIT_S", 0)


def build_lock(unconfirmed):
    return LockStatus(
        locked=False,
        pinned=False,
        list_id=None,
        generation=0,
        operators=[],
        open_groups=[],
        unconfirmed=unconfirmed,
        unpermitted=[],
    )


@pytest.mark.long
def test_up_fails_until_a_host_confirms_although_it_changes_no_operator(
    ring, tmp_path, monkeypatch
):
    (tmp_path / "stead.toml").write_text(f"{PROJECT}operators = []\n")
    unconfirmed, send = [f" ({ring.hosts[1].member_id[:8]})"], Host.send  # The fakes have no names.

    def answer(host, request, **options):
        is_lock = isinstance(request, GetLock)
        return build_lock(unconfirmed) if is_lock else send(host, request, **options)

    monkeypatch.setattr(Host, "send", answer)
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]

    for _ in range(2):
        with raises_error("change_unconfirmed"):
            deploy(agents, FIRST)
        assert Record.from_wire(agents[0].record).states[-1].deployment.release == FIRST
    unconfirmed.clear()
    deploy(agents, FIRST)


def build_hosts(health, *, is_listed):
    """Return the hosts of a project, whose ring has the unconfirmed member h2."""
    row = SimpleNamespace(name="h2", member="2" * 32, health=health)
    replies = {GetLock: build_lock(["h2 (22222222)"]), ListMembers: SimpleNamespace(rows=[row])}
    contact = Mock(member_id="1" * 32, send=lambda request: replies[type(request)])
    return Mock(configured=[contact, Mock(member_id=row.member)] if is_listed else [contact])


@pytest.mark.parametrize(
    ("health", "is_listed"), [("alive", False), ("suspect", False), ("dead", True)]
)
def test_a_listed_or_reachable_host_must_confirm(health, is_listed):
    with raises_error("change_unconfirmed", hosts=["h2"]):
        operators.await_operators(build_hosts(health, is_listed=is_listed), "")


def test_a_lost_host_that_is_not_listed_is_not_awaited():
    operators.await_operators(build_hosts("dead", is_listed=False), "")


def test_a_restore_is_told_that_its_new_ring_is_not_locked(monkeypatch):
    monkeypatch.setattr(
        operators, "apply_operators", Mock(side_effect=DeniedError("key", "is bad"))
    )

    assert operators.lock_new_ring(build_hosts("alive", is_listed=True), Mock()) is not None
