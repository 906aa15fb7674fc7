"""A corrected release replaces a first one that hosts could not install."""

import pytest

from steadlib.errors import UsageError
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.tiers import build_file, declare, fleet, serves

__all__ = ["fleet"]  # Fixtures.

pytestmark = pytest.mark.simulation


def refuse_release(host, release, monkeypatch):
    install = host.internals.depots.install

    async def install_others(url, ident, **options):
        if str(ident) == release:
            raise UsageError(f"package {release}", "cannot work on this host")
        return await install(url, ident, **options)

    monkeypatch.setattr(host.internals.depots, "install", install_others)


def declare_api(ident):
    """Return a file whose rollouts last longer than a command waits for a failed host."""
    return build_file(declare("api", ident=ident)).replace('"2s"', '"40s"')


@pytest.mark.parametrize("failing_count", [1, 2])
def test_the_old_error_does_not_fail_the_corrected_file(fleet, monkeypatch, failing_count):
    broken = fleet.publish("t/api/1")
    for host in fleet.hosts[:failing_count]:
        refuse_release(host, broken, monkeypatch)
    apply(fleet, declare_api(broken), code=11)
    fleet.wait(60)
    corrected = fleet.publish("t/api/2")
    apply(fleet, declare_api(corrected))
    assert serves(fleet, "api", release=corrected)


def test_a_host_that_refuses_the_next_release_too_fails_the_command(fleet, monkeypatch):
    releases = fleet.publish("t/api/1"), fleet.publish("t/api/2")
    for release in releases:
        refuse_release(fleet.hosts[0], release, monkeypatch)
        result = apply(fleet, declare_api(release), code=11)
        assert release in result.stderr.partition("error:")[2]
        fleet.wait(60)


def test_a_channels_corrected_release_replaces_an_installed_invalid_one(fleet):
    fleet.publish("t/api/1", {"config/broken": "{{#if}"})
    apply(fleet, declare_api("t/api"), code=11)
    corrected = fleet.publish("t/api/2")
    fleet.wait(60)
    assert serves(fleet, "api", release=corrected)
    apply(fleet, declare_api("t/api"))


def test_a_corrected_ident_replaces_one_that_the_depot_lacks(fleet):
    apply(fleet, declare_api("t/api/1/20200101000000"), "--wait", "30", code=7)
    corrected = fleet.publish("t/api/2")
    apply(fleet, declare_api(corrected))
    assert serves(fleet, "api", release=corrected)


def test_the_old_error_of_a_host_with_a_namesake_is_ignored_too(fleet, monkeypatch):
    broken = fleet.publish("t/api/1")
    refuse_release(fleet.hosts[0], broken, monkeypatch)
    apply(fleet, declare_api(broken), code=11)
    fleet.add_host(hostname="h1")
    fleet.wait(60)
    corrected = fleet.publish("t/api/2")
    apply(fleet, declare_api(corrected))
    assert fleet.hosts[0].serves("api", release=corrected)
