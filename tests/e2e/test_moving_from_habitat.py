"""Migrate a host between Chef Habitat and Stead with the commands in docs/reference/habitat.md."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.fleet.habitat_host import HabitatHost, habitat_host, needs_habitat
from tests.support.paths import PROJECT

pytestmark = [*needs_habitat, pytest.mark.timeout(600)]
RELEASE = "20260101000000"
WEB_FILES = {
    "default.toml": 'greeting = "default"\n',
    "config/web.conf": "{{pkg.version}} {{cfg.greeting}}\n",
    "hooks/run": (
        "#!/bin/sh\ncat {{pkg.svc_config_path}}/web.conf >>{{pkg.svc_data_path}}/starts\n"
        "exec sleep infinity\n"
    ),
}


def read_starts(host: HabitatHost) -> list[str]:
    """Return the version and the greeting that the service logged at each start."""
    file = host.hab / "svc/web/data/starts"
    return file.read_text().splitlines() if file.exists() else []


def run_documented_commands(host: HabitatHost, heading: str) -> None:
    """Run the commands under a heading of the page, with supervisors in the background."""
    _, _, section = (PROJECT / "docs/reference/habitat.md").read_text().partition(f"# {heading}\n")
    commands = section.partition("```sh\n")[2].partition("```")[0].splitlines()
    assert commands, heading
    for line in commands:
        if line == "hab sup run":
            host.start_habitat()
        elif line.startswith("stead sup run"):
            host.start(line.partition("#")[0])
        else:
            host.run(line)


def test_host_migrates_to_stead_reverts_and_migrates_again(tmp_path: Path) -> None:
    """Each migration keeps the release, configuration, files and data, including recent changes."""
    with habitat_host(tmp_path) as host:
        host.install_package(f"acme/web/1.0/{RELEASE}", WEB_FILES)
        host.install_package(f"acme/web/1.5/{RELEASE}", WEB_FILES)
        (tmp_path / "tls.crt").write_text("certificate")
        host.start_habitat()
        host.run("hab svc load acme/web/1.0")
        host.until("the service has started", lambda: read_starts(host))
        host.run(
            "echo 'greeting = \"first\"' | hab config apply web.default 1 && hab file upload "
            "web.default 1 tls.crt"
        )
        host.until("the service uses the configuration", lambda: "1.0 first" in read_starts(host))

        start_count = len(read_starts(host))
        run_documented_commands(host, "Migrating a host")
        assert read_starts(host)[start_count:] == ["1.0 first"]
        assert "tls.crt" in host.run("stead file list web.default")
        # Changes that are made under Stead survive the return to Habitat.
        host.run("stead svc load acme/web/1.5 --force --wait 60")
        host.run("echo 'greeting = \"second\"' | stead config apply web.default")
        assert read_starts(host)[-1] == "1.5 second"

        run_documented_commands(host, "Reverting to Habitat")
        host.until(
            "the service uses the configuration", lambda: read_starts(host)[-1] == "1.5 second"
        )
        # Changes that are then made under Habitat survive the second migration.
        host.install_package(f"acme/web/2.0/{RELEASE}", WEB_FILES)
        host.run("hab svc load acme/web --force")
        host.run("echo 'greeting = \"third\"' | hab config apply web.default $(date +%s)")
        host.until(
            "the service uses the configuration", lambda: read_starts(host)[-1] == "2.0 third"
        )

        start_count = len(read_starts(host))
        run_documented_commands(host, "Migrating a host")
        assert read_starts(host)[start_count:] == ["2.0 third"]
        assert (host.hab / "svc/web/files/tls.crt").read_text() == "certificate"


def test_habitat_starts_services_whose_specs_stead_has_written(tmp_path: Path) -> None:
    with habitat_host(tmp_path) as host:
        host.install_package(f"acme/web/1.0/{RELEASE}", WEB_FILES)
        host.start_habitat()
        host.run("hab svc load acme/web")
        host.until("the service has started", lambda: read_starts(host) == ["1.0 default"])
        host.run("hab sup term")
        host.start("stead sup run")
        host.run("stead sup status --wait 60")
        host.run(
            "stead svc stop web && stead svc start web && stead svc load --force "
            "--shutdown-timeout 8.5 acme/web"
        )
        count = len(read_starts(host))
        host.run("stead sup term")
        host.start_habitat()
        host.until("the service has started", lambda: len(read_starts(host)) == count + 1)
        assert "acme/web/1.0" in host.run("hab svc status")
        host.run("hab sup term")
