"""Enforce that code reads facts only through supervisor/model/groups/fact_view.py.

A fact is a replicated record that a host publishes about itself. The view hides a host's facts
about service groups that it has no permit (an operator's signed permission) to run.
"""

import re
from pathlib import Path

import pytest

from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.release_hooks import RELEASE_HOOKS
from tests.support.ring.records import PEER, make_record_store

SOURCE = Path(__file__).parent.parent / "supervisor"
# This matches code that reads unfiltered facts or checks permits itself.
RAW_ACCESS = re.compile(
    r'fact_prefix|fact_key\(|"member/|facts_of\(|iter_all\(|\.keys\(""\)|iter_service_facts|\.may_run\('
)
# Replication and the lock itself must see the claims of hosts without a permit.
EXEMPT_DIRECTORIES = ("gossip/", "ring/lock/", "api/lock/")
EXEMPT_FILES = {
    "fleet/core/host_reports.py",  # It checks permits, and names the hosts without one.
    "fleet/data/ring_view.py",  # It checks permits, but lets any host prevent data loss.
    "fleet/data_facts.py",  # Only ring_view.py and restore_trial.py read its reports.
    "fleet/restore_trial.py",  # It checks permits.
    "fleet/secrets/certificate_authority.py",  # It reads no facts, and only chooses a writer.
    "health/check_scheduler.py",  # A request can only make the hosts repeat their checks.
    "model/groups/fact_view.py",
    "model/groups/census_cache.py",  # It passes each service fact to `Membership.screen`.
    "model/groups/facts.py",  # It parses keys, and has no access to the records.
    "ring/member.py",  # It keeps facts off the disk.
    "ring/permit_secret.py",  # It gives out permits.
    "ring/permits.py",  # It names the hosts without a permit.
    "ring/status.py",  # It lists the raw records for an operator.
}


def test_only_exempt_modules_bypass_the_view():
    names = (path.relative_to(SOURCE).as_posix() for path in SOURCE.rglob("*.py"))
    readers = {
        name
        for name in names
        if not name.startswith(EXEMPT_DIRECTORIES)
        and RAW_ACCESS.search((SOURCE / name).read_text())
    }
    assert readers == EXEMPT_FILES


@pytest.mark.parametrize("name", [RELEASE_HOOKS, "change/web.default", "a-new-fact"])
def test_read_host_fact_rejects_facts_that_are_not_exempt_from_permits(name):
    with pytest.raises(AssertionError):
        read_host_fact(make_record_store([]), PEER.id, name)
