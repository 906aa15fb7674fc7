"""Audit the ready-made plans and the examples, without building them.

    python -m tests.support.shipped_advisories DATABASE...

The exit code is 1 unless the affected components are exactly those that plans/README.md lists.
"""

import re
import sys
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path

from builder.conda.lock import LOCK_NAME, read_lock
from builder.outputs.attestations.advisory_list import AdvisoryList
from builder.outputs.attestations.audit import audit
from builder.outputs.attestations.core.component import package_url
from builder.outputs.attestations.core.lock_files import parse_lock_file
from tests.support.paths import PROJECT

LOCK_FILES = ("requirements.txt", "package-lock.json", "go.sum")
LISTED_COMPONENT = re.compile(r"(?m)^\| `(\S+ \d\S*)` \|")


def iter_purls(plan: Path) -> Iterator[str]:
    """Yield the package URLs of a plan's program and of its locked run-time dependencies."""
    package = tomllib.loads((plan / "plan.toml").read_text())["package"]
    if "upstream_url" in package:
        yield package_url("generic", package["name"], package["version"])
    for environment in read_lock(plan / LOCK_NAME):
        if environment.role == "deps":
            for locked in environment.packages:
                yield package_url("conda", locked.name, locked.version, {"build": locked.build})
    for name in LOCK_FILES:
        for path in plan.rglob(name):
            yield from (component.purl for component in parse_lock_file(name, path.read_text()))


def find_affected(databases: Sequence[Path]) -> dict[str, list[str]]:
    """Return the advisories that affect each component, or that may affect it."""
    plans_by_purl: dict[str, set[str]] = {}
    for file in (*PROJECT.glob("plans/*/plan.toml"), *PROJECT.glob("examples/**/plan.toml")):
        for purl in iter_purls(file.parent):
            plans_by_purl.setdefault(purl, set()).add(file.parent.name)
    report = audit(plans_by_purl, map(AdvisoryList, databases))
    affected = {str(gap): list(gap.advisories) for gap in report.gaps if gap.advisories}
    for row in report.vulnerabilities:
        affected.setdefault(f"{row.component} {row.version}", []).append(row.id)
    return affected


def main(databases: Sequence[Path]) -> int:
    affected = find_affected(databases)
    listed = set(LISTED_COMPONENT.findall((PROJECT / "plans/README.md").read_text()))
    for component, advisories in sorted(affected.items()):
        verdict = "listed" if component in listed else "NEW   "
        print(f"{verdict}  {component}: {' '.join(sorted(set(advisories)))}")
    for component in sorted(listed - affected.keys()):
        print(f"STALE   {component} is listed, but no plan has an affected copy")
    return int(listed != affected.keys())


if __name__ == "__main__":
    sys.exit(main([Path(argument) for argument in sys.argv[1:]]))
