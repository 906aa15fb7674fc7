"""A host moves from Habitat's own supervisor to Stead, back, and again, with the commands of
docs/reference/habitat.md.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.fleet.habitat_host import HabitatHost, habitat_host, needs_habitat
from tests.support.paths import PROJECT

pytestmark = [*needs_habitat, pytest.mark.timeout(600)]
RELEASE = "20260101000000"
WEB = {
    "default.toml": 'greeting = "default"\n',
    "config/web.conf": "{{pkg.version}} {{cfg.greeting}}\n",
    "hooks/run": (
        "#!/bin/sh\ncat {{pkg.svc_config_path}}/web.conf >>{{pkg.svc_data_path}}/starts\n"
        "exec sleep infinity\n"
    ),
}


def started(host: HabitatHost) -> list[str]:
    """The release and greeting of each start, from the data of the service."""
    file = host.hab / "svc/web/data/starts"
    return file.read_text().splitlines() if file.exists() else []


def type_commands(host: HabitatHost, heading: str) -> None:
    """Those below this heading of docs/reference/habitat.md; supervisors run in a terminal of their
    own.
    """
    _, _, below = (PROJECT / "docs/reference/habitat.md").read_text().partition(f"# {heading}\n")
    commands = below.partition("```sh\n")[2].partition("```")[0].splitlines()
    assert commands, heading
    for line in commands:
        if line == "hab sup run":
            host.start_habitat()
        elif line.startswith("stead sup run"):
            host.start(line.partition("#")[0])
        else:
            host.run(line)


def test_a_host_moves_to_stead_and_back_and_again(tmp_path: Path) -> None:
    """Each time with the release, configuration, files and data that it had; changes are made on
    both sides.
    """
    with habitat_host(tmp_path) as host:
        host.lay(f"acme/web/1.0/{RELEASE}", WEB)
        host.lay(f"acme/web/1.5/{RELEASE}", WEB)
        (tmp_path / "tls.crt").write_text("certificate")
        host.start_habitat()
        host.run("hab svc load acme/web/1.0")
        host.until("it runs", lambda: started(host))
        host.run(
            "echo 'greeting = \"first\"' | hab config apply web.default 1 && hab file upload "
            "web.default 1 tls.crt"
        )
        host.until("it is configured", lambda: "1.0 first" in started(host))

        before = len(started(host))
        type_commands(host, "Migrating a host")
        assert started(host)[before:] == ["1.0 first"]
        assert "tls.crt" in host.run("stead file list web.default")
        host.run("stead svc load acme/web/1.5 --force --wait 60")
        host.run("echo 'greeting = \"second\"' | stead config apply web.default")
        assert started(host)[-1] == "1.5 second"

        type_commands(host, "Reverting to Habitat")
        host.until("it is configured", lambda: started(host)[-1] == "1.5 second")
        host.lay(f"acme/web/2.0/{RELEASE}", WEB)
        host.run("hab svc load acme/web --force")
        host.run("echo 'greeting = \"third\"' | hab config apply web.default $(date +%s)")
        host.until("it is configured", lambda: started(host)[-1] == "2.0 third")

        before = len(started(host))
        type_commands(host, "Migrating a host")
        assert started(host)[before:] == ["2.0 third"]
        assert (host.hab / "svc/web/files/tls.crt").read_text() == "certificate"


def test_habitat_starts_services_whose_specs_stead_has_written(tmp_path: Path) -> None:
    with habitat_host(tmp_path) as host:
        host.lay(f"acme/web/1.0/{RELEASE}", WEB)
        host.start_habitat()
        host.run("hab svc load acme/web")
        host.until("it runs", lambda: started(host) == ["1.0 default"])
        host.run("hab sup term")
        host.start("stead sup run")
        host.run("stead sup status --wait 60")
        host.run(
            "stead svc stop web && stead svc start web && stead svc load --force "
            "--shutdown-timeout 8.5 acme/web"
        )
        count = len(started(host))
        host.run("stead sup term")
        host.start_habitat()
        host.until("it runs", lambda: len(started(host)) == count + 1)
        assert "acme/web/1.0" in host.run("hab svc status")
        host.run("hab sup term")
