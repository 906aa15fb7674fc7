"""Stead's supervisor starts where Habitat's has run the services; its file is a real one."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT, config, lay_package
from tests.support.supervisor.simulated_supervisor import simulated

RELEASE = "20260101000000"
RING = Path(__file__).with_name("ring.rst")  # web.default ran 2.3.4, with a greeting and a file
FILES = {
    "config/service.json": config(', "greeting": {{toJson cfg.greeting}}'),
    "default.toml": f'{DEFAULT}greeting = "default"\n',
}


def habitat_runs(root: Root) -> None:
    (root.sup / "data").mkdir(parents=True, exist_ok=True)
    shutil.copy(RING, root.sup / "data/3ba330a0d52b4f1f8a755a2cf48b6190.rst")


def test_services_continue_as_habitat_ran_them(tmp_path: Path) -> None:
    """Though Stead had run another release, and a newer one is installed. Files that only other
    releases have are removed.
    """
    root = Root(tmp_path)
    lay_package(root, f"acme/web/1.0/{RELEASE}", files={**FILES, "config/conf.d/old.conf": "old\n"})
    with simulated(root) as host:
        host.load("acme/web")
    for version in ("2.3.4", "2.5"):
        lay_package(root, f"acme/web/{version}/{RELEASE}", files=FILES)
    habitat_runs(root)
    with simulated(root) as host:
        row = host.until_state("web", "ready")
        assert row["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert host.ask("config show", target="web.default", applied=True)["config"] == {
            "greeting": "applied"
        }
        assert '"greeting": "applied"' in (root.service("web") / "config/service.json").read_text()
        assert host.notes("web").count("start first") == 2
        assert (root.service("web") / "files/tls.crt").read_text() == "cert text\n"
        assert not (root.service("web") / "config/conf.d/old.conf").exists()
        host.ask("config apply", group="web.default", version=None, body=b'greeting = "later"')
    with simulated(root) as host:  # Habitat has not run since
        assert host.ask("config show", target="web.default", applied=True)["config"] == {
            "greeting": "later"
        }


def test_one_service_that_cannot_be_taken_over_does_not_hinder_the_others(tmp_path: Path) -> None:
    """Its record cannot be written."""
    root = Root(tmp_path)
    for ident in ("acme/api/1.0", "acme/web/2.3.4", "acme/web/2.5"):
        lay_package(root, f"{ident}/{RELEASE}")
    for name in ("api", "web"):
        (root.sup / "specs").mkdir(parents=True, exist_ok=True)
        (root.sup / f"specs/{name}.spec").write_text(f'ident = "acme/{name}"\n')
    (root.sup / "running/api.toml").mkdir(parents=True)
    habitat_runs(root)
    with simulated(root) as host:
        assert host.until_state("web", "ready")["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert "cannot import the service's state from Habitat: " in host.log()


@pytest.mark.slow
def test_a_rollout_of_this_host_alone_is_not_repeated(tmp_path: Path) -> None:
    """The group's last good state is older than what Habitat has run since."""
    root = Root(tmp_path)
    lay_package(root, f"acme/web/1.0/{RELEASE}")
    with simulated(root, in_ring=True) as host:
        host.load("acme/web", strategy="rolling")
        host.apply("web.default", None, 'word = "second"', wait_s=20)
        assert host.notes("web")[-1] == "start second"
    for version in ("2.3.4", "2.5"):
        lay_package(root, f"acme/web/{version}/{RELEASE}")
    habitat_runs(root)
    with simulated(root, in_ring=True) as host:
        assert host.until_state("web", "ready")["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert host.notes("web")[-1] == "start second"
        host.apply("web.default", None, 'word = "third"', wait_s=20)
        assert host.notes("web")[-1] == "start third"


def test_a_service_that_habitat_has_unloaded_is_loaded_anew(tmp_path: Path) -> None:
    root = Root(tmp_path)
    lay_package(root, f"acme/web/1.0/{RELEASE}")
    with simulated(root) as host:
        host.load("acme/web")
    lay_package(root, f"acme/web/2.5/{RELEASE}")
    habitat_runs(root)
    (root.sup / "specs/web.spec").unlink()
    with simulated(root) as host:
        assert host.load("acme/web")["release"] == f"acme/web/2.5/{RELEASE}"


def test_files_of_an_unloaded_release_are_removed(tmp_path: Path) -> None:
    """Also when that is no longer installed. What the service has written there itself stays."""
    root = Root(tmp_path)
    old = lay_package(root, f"acme/web/1.0/{RELEASE}", files={"config/conf.d/old.conf": "old\n"})
    with simulated(root) as host:
        host.load("acme/web")
        place = root.service("web") / "config/conf.d"
        (place / "own.conf").write_text("own\n")
        assert (place / "old.conf").exists()
        host.ask("unload", name="web")
        host.until("it is unloaded", lambda: not host.ask("status"))
        shutil.rmtree(root.package(old))
        lay_package(root, f"acme/web/1.1/{RELEASE}")
        host.load("acme/web")
        assert [file.name for file in place.iterdir()] == ["own.conf"]
