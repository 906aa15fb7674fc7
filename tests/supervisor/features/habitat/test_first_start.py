"""Tests of starting Stead on a host whose services were last run by Chef Habitat.

`ring.rst` is a state file that a real Habitat supervisor wrote.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, config_template, install_package
from tests.support.supervisor.simulated_supervisor import simulated

RELEASE = "20260101000000"
RING_FILE = Path(__file__).with_name(
    "ring.rst"
)  # web.default ran 2.3.4, with a greeting and a file
FILES = {
    "config/service.json": config_template(', "greeting": {{toJson cfg.greeting}}'),
    "default.toml": f'{DEFAULT_TOML}greeting = "default"\n',
}


def write_habitat_state(root: Root) -> None:
    (root.sup / "data").mkdir(parents=True, exist_ok=True)
    shutil.copy(RING_FILE, root.sup / "data/3ba330a0d52b4f1f8a755a2cf48b6190.rst")


def test_services_keep_the_release_configuration_and_files_from_habitat(tmp_path: Path) -> None:
    """Habitat's release wins over both Stead's earlier release and a newer installed one.

    Configuration files of other releases are removed.
    """
    root = Root(tmp_path)
    install_package(
        root, f"acme/web/1.0/{RELEASE}", files={**FILES, "config/conf.d/old.conf": "old\n"}
    )
    with simulated(root) as host:
        host.load("acme/web")
    for version in ("2.3.4", "2.5"):
        install_package(root, f"acme/web/{version}/{RELEASE}", files=FILES)
    write_habitat_state(root)
    with simulated(root) as host:
        row = host.until_state("web", "ready")
        assert row["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert host.send_command("config show", target="web.default", applied=True)["config"] == {
            "greeting": "applied"
        }
        assert '"greeting": "applied"' in (root.service("web") / "config/service.json").read_text()
        # The service started once per supervisor run, so the import caused no extra restart.
        assert host.recorded_events("web").count("start first") == 2
        assert (root.service("web") / "files/tls.crt").read_text() == "cert text\n"
        assert not (root.service("web") / "config/conf.d/old.conf").exists()
        host.send_command(
            "config apply", group="web.default", version=None, body=b'greeting = "later"'
        )
    with simulated(root) as host:  # Habitat has not run since
        assert host.send_command("config show", target="web.default", applied=True)["config"] == {
            "greeting": "later"
        }


def test_failed_import_of_one_service_does_not_affect_the_others(tmp_path: Path) -> None:
    """A directory in place of `api.toml` makes that service's state unwritable."""
    root = Root(tmp_path)
    for ident in ("acme/api/1.0", "acme/web/2.3.4", "acme/web/2.5"):
        install_package(root, f"{ident}/{RELEASE}")
    for name in ("api", "web"):
        (root.sup / "specs").mkdir(parents=True, exist_ok=True)
        (root.sup / f"specs/{name}.spec").write_text(f'ident = "acme/{name}"\n')
    (root.sup / "running/api.toml").mkdir(parents=True)
    write_habitat_state(root)
    with simulated(root) as host:
        assert host.until_state("web", "ready")["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert "cannot import the service's state from Habitat: " in host.log()


@pytest.mark.slow
def test_earlier_single_host_rollout_does_not_override_the_habitat_release(tmp_path: Path) -> None:
    """The rollout's result is older than the release that Habitat has run since."""
    root = Root(tmp_path)
    install_package(root, f"acme/web/1.0/{RELEASE}")
    with simulated(root, in_ring=True) as host:
        host.load("acme/web", strategy="rolling")
        host.apply("web.default", None, 'word = "second"', wait_s=20)
        assert host.recorded_events("web")[-1] == "start second"
    for version in ("2.3.4", "2.5"):
        install_package(root, f"acme/web/{version}/{RELEASE}")
    write_habitat_state(root)
    with simulated(root, in_ring=True) as host:
        assert host.until_state("web", "ready")["release"] == f"acme/web/2.3.4/{RELEASE}"
        assert host.recorded_events("web")[-1] == "start second"
        host.apply("web.default", None, 'word = "third"', wait_s=20)
        assert host.recorded_events("web")[-1] == "start third"


def test_service_unloaded_by_habitat_is_reloaded_with_the_newest_release(tmp_path: Path) -> None:
    root = Root(tmp_path)
    install_package(root, f"acme/web/1.0/{RELEASE}")
    with simulated(root) as host:
        host.load("acme/web")
    install_package(root, f"acme/web/2.5/{RELEASE}")
    write_habitat_state(root)
    (root.sup / "specs/web.spec").unlink()
    with simulated(root) as host:
        assert host.load("acme/web")["release"] == f"acme/web/2.5/{RELEASE}"


def test_files_of_an_unloaded_release_are_removed(tmp_path: Path) -> None:
    """This works even after the release is uninstalled. Files that the service wrote are kept."""
    root = Root(tmp_path)
    old = install_package(
        root, f"acme/web/1.0/{RELEASE}", files={"config/conf.d/old.conf": "old\n"}
    )
    with simulated(root) as host:
        host.load("acme/web")
        directory = root.service("web") / "config/conf.d"
        (directory / "own.conf").write_text("own\n")
        assert (directory / "old.conf").exists()
        host.send_command("unload", name="web")
        host.until("the service is unloaded", lambda: not host.send_command("status"))
        shutil.rmtree(root.package(old))
        install_package(root, f"acme/web/1.1/{RELEASE}")
        host.load("acme/web")
        assert [file.name for file in directory.iterdir()] == ["own.conf"]
