"""Run `stead up` for a project of three hosts against fake agents."""

from types import SimpleNamespace

import pytest

from stead.files.project_directory import find_project
from stead.hosts.replies import Artifact
from stead.project import snapshot, up
from stead.project.steps import connect
from tests.support.projects.fake_agent import DOMAIN, FIRST_RELEASE
from tests.support.projects.fake_ring import FakeRing
from tests.support.projects.round_trips import trace_round_trips

FIRST, SECOND = f"shop/shop/{FIRST_RELEASE}", "shop/shop/1/20260102000000"
PROJECT = f"""name = "shop"
hosts = ["web1", "web2", "web3"]
domains = ["{DOMAIN}"]
certificates = "internal"
"""


@pytest.fixture
def ring(tmp_path, monkeypatch):
    (tmp_path / "stead.toml").write_text(PROJECT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(snapshot, "AGE_MAX_S", 3600)
    ring = FakeRing(tmp_path)
    ring.release = FIRST
    return ring


def deploy(agents, release, **options):
    """Run `up`, and return the names of its sequential requests."""
    path = f"{release.replace('/', '-')}-linux.hart"
    artifacts = [Artifact(ident=release, path=path, key="shop-1", size=0)]
    builder = SimpleNamespace(
        build_application=lambda: release,
        agent=SimpleNamespace(_ssh=None, call=lambda *_, **__: artifacts),
        artifacts_dir="",
        keys_dir="",
    )

    def connect_to_fakes(hosts, *_, needs_builder, **__):
        hosts.start_agents(agents)
        return builder if needs_builder else None, set()

    with pytest.MonkeyPatch.context() as patch, trace_round_trips() as get_chain:
        patch.setattr(connect, "connect", connect_to_fakes)
        up.up(find_project("production"), up.Request(**options))
        return [name for name, _ in get_chain()]
