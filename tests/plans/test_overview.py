"""The overview of the ready-made plans agrees with the plans."""

import json
import re

from tests.support import shipped_advisories
from tests.support.paths import PROJECT

PLANS = PROJECT / "plans"
OVERVIEW = (PLANS / "README.md").read_text()


def test_every_plan_has_a_readme_that_the_overview_links():
    names = {path.parent.name for path in PLANS.glob("*/plan.toml")}
    assert {path.parent.name for path in PLANS.glob("*/README.md")} == names
    assert set(re.findall(r"\(([\w-]+)/README\.md\)", OVERVIEW)) == names


def write_advisory(directory, name):
    """Write an advisory that affects all versions of a program."""
    ranges = [{"type": "SEMVER", "events": [{"introduced": "0"}]}]
    affected = [{"package": {"ecosystem": "Bitnami", "name": name}, "ranges": ranges}]
    (directory / f"{name}.json").write_text(json.dumps({"id": name, "affected": affected}))


def test_the_nightly_audit_accepts_exactly_the_listed_versions(tmp_path):
    for component in shipped_advisories.LISTED_COMPONENT.findall(OVERVIEW):
        write_advisory(tmp_path, component.split()[0])
    assert shipped_advisories.main([tmp_path]) == 0
    write_advisory(tmp_path, "redis")
    assert shipped_advisories.main([tmp_path]) == 1
