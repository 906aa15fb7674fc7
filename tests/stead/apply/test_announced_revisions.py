"""A plan announces every revision, whatever its cause. The tests use a simulated fleet."""

import pytest

from supervisor.fleet.core.document import read_document
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import apply, fleet, plan
from tests.support.sim.fleet.locked_ring import lock, people

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
FILE = 'hosts = { h1 = ["web"] }\nservice.web = { ident = "t/web", roles = ["web"] }\n'


def assert_announced_once(fleet, text, line):
    def read_revision():
        return read_document(fleet.hosts[0].internals.records).revision

    before = read_revision()
    assert line in plan(fleet, text)
    apply(fleet, text, "--yes")
    published = read_revision()
    assert published > before
    apply(fleet, text, "--dry-run")
    apply(fleet, text)
    assert read_revision() == published


@pytest.mark.parametrize(
    "setting", ["fleet.check-from-outside = false", '[config."web.default"]'], ids=str
)
def test_a_setting_without_a_line_of_its_own_is_announced(fleet, setting):
    apply(fleet, FILE, "--yes")
    assert_announced_once(fleet, FILE + setting, "change fleet")


def test_a_file_that_adopts_a_manual_change_is_announced(fleet):
    config = FILE + '[config."web.default"]\nword = "{}"\n'
    apply(fleet, config.replace('"{}"', '"old"'), "--yes")
    run(fleet.hosts[0], "config", "apply", "web.default", "word=new")
    assert_announced_once(fleet, config.replace('"{}"', '"new"'), "change web.default")


def test_the_permits_of_a_newly_locked_ring_are_announced(fleet, people):
    apply(fleet, FILE, "--yes")
    lock(fleet.hosts[0], people)
    assert_announced_once(fleet, FILE, "renew permits")
