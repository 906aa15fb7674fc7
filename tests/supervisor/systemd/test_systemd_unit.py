"""Tests of the systemd units that are shipped, documented and printed by `stead sup unit`."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from steadlib.errors import UsageError
from supervisor.systemd.systemd_unit import PROGRAM_PLACEHOLDER, TEMPLATE_DIR, render_unit
from tests.support.paths import PROJECT

PAGES = "\n".join(page.read_text() for page in sorted((PROJECT / "docs").rglob("*.md")))
DOCUMENTED = dict(
    re.findall(
        r"^`/etc/systemd/system/([\w.-]+)`[^`]*```ini\n(.*?)^```$", PAGES, re.MULTILINE | re.DOTALL
    )
)


@pytest.mark.parametrize("name", ["stead.service", "stead-depot.service"])
def test_the_documentation_has_the_shipped_unit_files(name: str) -> None:
    shipped = iter((TEMPLATE_DIR / name).read_text().splitlines())
    assert all(line in shipped for line in DOCUMENTED[name].splitlines()), (
        "the documented lines must appear in the unit in the same order"
    )
    assert {file.name for file in TEMPLATE_DIR.iterdir() if file.suffix == ".service"} == set(
        DOCUMENTED
    )


def test_unit_keeps_services_alive_and_delegates_cgroups() -> None:
    """Any other KillMode would kill the services when their parent process (the holder) exits.

    Without Delegate, systemd would move the holder's cgroups.
    """
    lines = (TEMPLATE_DIR / "stead.service").read_text().splitlines()
    assert {
        "KillMode=process",
        "Delegate=yes",
        "OOMPolicy=continue",
        "StartLimitIntervalSec=0",
    } <= set(lines)


def test_unit_disables_log_rate_limiting_and_waits_for_time_sync() -> None:
    """All services log through one unit, so a rate limit would drop lines.

    A host without a hardware clock boots in 1970.
    """
    lines = (TEMPLATE_DIR / "stead.service").read_text().splitlines()
    assert "LogRateLimitIntervalSec=0" in lines[lines.index("[Service]") :]
    assert {"After=network-online.target", "After=time-sync.target"} <= set(lines)


def test_the_depot_sees_empty_home_directories() -> None:
    """libpq tolerates a missing client certificate in $HOME, but not an inaccessible one."""
    assert "ProtectHome=tmpfs" in (TEMPLATE_DIR / "stead-depot.service").read_text().splitlines()


def test_a_unit_is_printed_with_the_paths_of_the_host() -> None:
    text = render_unit(depot=False, program="/usr/local/bin/stead", root="/srv/hab", url="")
    assert "ExecStart=/usr/local/bin/stead sup run\n" in text
    assert "Environment=STEAD_ROOT=/srv/hab\n" in text
    assert "example.org" not in text
    assert "STEAD_DEPOT_URL=https://d.test/\n" in render_unit(
        depot=False, program="/s", root="/r", url="https://d.test/"
    )
    assert "ExecStart=/s depot serve" in render_unit(depot=True, program="/s", root="/r", url="")
    assert PROGRAM_PLACEHOLDER not in text
    with_token = render_unit(
        depot=False, program="/s", root="/r", url="https://d.test/", token="aws-sts"
    )
    assert "STEAD_DEPOT_URL=https://d.test/ STEAD_TOKEN=aws-sts\n" in with_token
    with_options = render_unit(
        depot=False, program="/s", root="/r", url="", options=("--join", "ec2:tag:ring=prod")
    )
    assert "ExecStart=/s sup run --join ec2:tag:ring=prod\n" in with_options


@pytest.mark.parametrize("root", ["/a b", "/a\nExecStart=/bin/evil", "/a%n", "/a$b", "/a'b"])
def test_characters_that_systemd_interprets_are_refused(root: str) -> None:
    with pytest.raises(UsageError):
        render_unit(depot=False, program="/s", root=root, url="")


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_the_depot_is_confined() -> None:
    """The threshold is an exposure of 2.0 on systemd's scale, which ends at 10."""
    command = [
        "systemd-analyze",
        "security",
        "--offline=true",
        "--threshold=20",
        str(TEMPLATE_DIR / "stead-depot.service"),
    ]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
@pytest.mark.parametrize("depot", [False, True])
def test_rendered_unit_passes_systemd_analyze_verify(depot: bool, tmp_path: Path) -> None:
    """DelegateSubgroup requires systemd 254, so the warning of older versions is ignored."""
    file = tmp_path / ("stead-depot.service" if depot else "stead.service")
    file.write_text(
        render_unit(depot=depot, program="/bin/true", root="/hab", url="https://depot.test")
    )
    result = subprocess.run(
        ["systemd-analyze", "verify", str(file)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    version = int(
        subprocess.run(
            ["systemd-analyze", "--version"], capture_output=True, text=True, timeout=60, check=True
        ).stdout.split()[1]
    )
    ignored_warning = "Unknown key 'DelegateSubgroup'" if version < 254 else "?"
    warnings = [
        line
        for line in (result.stdout + result.stderr).splitlines()
        if file.name in line and ignored_warning not in line
    ]
    assert (result.returncode, warnings) == (0, []), result.stderr
