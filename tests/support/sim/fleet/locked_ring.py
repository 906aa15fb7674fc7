"""Fixtures and helpers for tests of a locked ring on a simulated fleet.

A locked ring (cluster) accepts only changes that a listed operator has signed, and a host needs a
permit to be a member of a service group.
"""

from __future__ import annotations

import pytest

from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.commands import (
    GROUP,
    run,
)
from tests.support.sim.fleet.fleet import simulated_fleet


@pytest.fixture
def people(tmp_path, monkeypatch):
    return OperatorAccounts(tmp_path / "people", monkeypatch)


@pytest.fixture
def fleet(tmp_path, people):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def lock(host, people, *names, **settings):
    """Lock the ring or replace its operator list. The default operator is ann.

    The first lock also confirms that hosts launched by Auto Scaling will need a permit.
    """
    host.wait(2)
    if not host.internals.ring.lock.is_locked:
        settings.setdefault("extra", "permitted-hosts *")
    run(host, "ring", "lock", people.write_file(*(names or ["ann"]), **settings))


def list_documents(host):
    """Return the host's replicated records, except those that describe single members."""
    return {record for record in host.internals.records.iter_all() if record.key[:7] != "member/"}


def list_members(host, group=GROUP):
    return sorted(member.sys.hostname for member in host.internals.census.reachable_members(group))


def allow_new_hosts(host, tmp_path):
    """Set rules that admit every host with the fleet's IAM role to the group and its secrets."""
    (tmp_path / "rules").write_text(SECRET_RULES)
    run(host, "config", "secret-readers", GROUP, "--rules", str(tmp_path / "rules"))
