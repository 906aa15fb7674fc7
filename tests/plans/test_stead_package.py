"""What Stead's own package contains, from its plan alone: test_stead.py builds it."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from tests.support.paths import PROJECT

PLAN = PROJECT / "plans" / "stead"


def pins(lock: Path) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)==(\S+)", lock.read_text(), re.MULTILINE))


def test_it_has_the_locked_versions_and_those_of_the_optional_features() -> None:
    own, run = pins(PLAN / "requirements.txt"), pins(PROJECT / "requirements" / "run.lock")
    assert run.items() <= own.items()
    assert {"aiobotocore", "cryptography", "joserfc", "obstore", "psycopg"} <= own.keys()


def test_it_has_the_descriptions_of_all_services_that_are_called() -> None:
    """The plan leaves out the others, which are most of the library."""
    files = (
        path
        for part in ("hart", "depot", "supervisor", "stead", "steadlib")
        for path in (PROJECT / part).rglob("*.py")
    )
    # it calls its agents
    code = "".join(
        path.read_text() for path in files if not path.is_relative_to(PROJECT / "stead/project")
    )
    called = set(re.findall(r"""\b(?:call|pages|client)\(\s*"([a-z0-9-]+)",""", code))
    assert {"ec2", "ssm", "s3"} <= called
    kept = re.search(r"'! -name %s ' \\\n(.*?)\)", (PLAN / "plan.toml").read_text(), re.DOTALL)
    assert kept
    assert called <= set(kept[1].split())


def test_a_host_that_is_too_old_is_told_so(tmp_path: Path) -> None:
    """Rather than by the dynamic loader, whose words name a symbol."""
    program = tmp_path / "stead"
    program.write_text((PLAN / "stead").read_text().replace("@c_library@", "2.999"))
    done = subprocess.run(["sh", program], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert (
        "too old for Stead: it needs the GNU C library 2.999 or newer, but found: glibc 2."
        in done.stderr
    )
