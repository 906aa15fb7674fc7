"""Static checks of the plan for Stead's own package. test_stead.py tests the built package."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from tests.support.paths import PROJECT

PLAN = PROJECT / "plans" / "stead"


def read_pins(lock: Path) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)==(\S+)", lock.read_text(), re.MULTILINE))


def test_requirements_include_locked_and_optional_dependencies() -> None:
    packaged, locked = (
        read_pins(PLAN / "requirements.txt"),
        read_pins(PROJECT / "requirements" / "run.lock"),
    )
    assert locked.items() <= packaged.items()
    assert {"aiobotocore", "cryptography", "joserfc", "obstore", "psycopg"} <= packaged.keys()


def test_plan_keeps_botocore_models_for_every_aws_service_in_use() -> None:
    """The plan removes the other service models, which make up most of botocore."""
    files = (
        path
        for part in ("hart", "depot", "supervisor", "stead", "steadlib")
        for path in (PROJECT / part).rglob("*.py")
    )
    code = "".join(path.read_text() for path in files)
    called = set(re.findall(r"""\b(?:call|pages|iter_pages|client)\(\s*"([a-z0-9-]+)",""", code))
    assert {"ec2", "ssm", "s3"} <= called
    # Extract the service names that the plan's `find` command exempts from removal.
    kept = re.search(r"'! -name %s ' \\\n(.*?)\)", (PLAN / "plan.toml").read_text(), re.DOTALL)
    assert kept
    assert called <= set(kept[1].split())


def test_plan_runs_only_modules_that_need_no_installed_library(tmp_path: Path) -> None:
    """The libraries of a bundle for another architecture cannot be loaded on the build host."""
    plan = (PLAN / "plan.toml").read_text()
    commands = re.findall(r'cd "\$packages" && python3 (.*)\)$', plan, re.MULTILINE)
    assert commands
    (tmp_path / "program").write_bytes(Path("/bin/sh").read_bytes())
    for arguments in commands:
        # -S hides site-packages.
        command = ["/bin/sh", "-c", f'"$0" -S {arguments}', sys.executable]
        assert subprocess.check_output(command, cwd=PROJECT, env={"out": str(tmp_path)})


def test_launcher_reports_an_outdated_glibc(tmp_path: Path) -> None:
    """The dynamic loader's own error would only name a missing symbol."""
    program = tmp_path / "stead"
    # Require a glibc version that no host has.
    program.write_text((PLAN / "stead").read_text().replace("@c_library@", "2.999"))
    result = subprocess.run(["sh", program], capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert (
        "too old for Stead: it needs the GNU C library 2.999 or newer, but found: glibc 2."
        in result.stderr
    )
