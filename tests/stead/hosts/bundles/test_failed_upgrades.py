"""The commands that upgrade hosts deploy although Stead cannot be built, and fail afterwards."""

from contextlib import nullcontext
from unittest.mock import MagicMock, Mock

import pytest

from stead.bundle import provide
from stead.bundle.parts import PROXY, TUNNEL
from stead.hosts import local_state
from stead.hosts.bundles.builds import Builds
from stead.hosts.preflight import Survey
from stead.targets.ssh import apply
from steadlib.errors import BuildError, UnavailableError

OLDER, CURRENT = "20260101000000", "20260202000000"


@pytest.fixture(autouse=True)
def _break_builds(monkeypatch):
    monkeypatch.delenv("STEAD_RELEASE", raising=False)
    monkeypatch.setattr(local_state, "find_archive", lambda _: None)
    monkeypatch.setattr(local_state, "find_own_release", lambda: CURRENT)
    monkeypatch.setattr(provide, "find_cached", lambda *_: None)
    monkeypatch.setattr(Builds, "check", Mock())
    monkeypatch.setattr(Builds, "start", Mock())
    monkeypatch.setattr(Builds, "provide", Mock(side_effect=BuildError("the bundle", "failed")))


def make_survey(release):
    """Describe a host whose reverse proxy is outdated."""
    packages = f"{PROXY}/1/{OLDER} {TUNNEL}/1/{release}"
    facts = {"release": release, "packages": packages, "services": f"{PROXY} {TUNNEL}"}
    return Survey.parse("".join(f"stead-survey {name} {value}\n" for name, value in facts.items()))


def expect_failure(is_expected):
    return pytest.raises(UnavailableError) if is_expected else nullcontext()


@pytest.mark.parametrize("requires_upgrade", [True, False])
def test_only_apply_fails_for_a_fleet(monkeypatch, requires_upgrade):
    def set_up_hosts(setup, _options):
        setup.surveys["web1"] = Mock(system=make_survey(OLDER))
        setup._install()
        return []

    connections = MagicMock(failures={}, usable=["web1"])
    connections.__enter__.return_value = connections
    connections.__exit__.return_value = False
    monkeypatch.setattr(apply, "Connections", lambda _: connections)
    monkeypatch.setattr(apply, "find_settled_members", lambda *_, **__: None)
    monkeypatch.setattr(apply, "set_up_hosts", set_up_hosts)
    monkeypatch.setattr(apply, "apply_to_target", Mock(return_value=0))
    with expect_failure(requires_upgrade):
        apply.apply_over_ssh(Mock(), Mock(dry_run=False, requires_upgrade=requires_upgrade), None)
    assert apply.apply_to_target.called
