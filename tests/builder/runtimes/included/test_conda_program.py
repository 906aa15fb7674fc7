"""Included plans that take their program from conda-forge."""

import pytest
from msgspec.structs import asdict

from builder.runtimes.included import provide
from builder.runtimes.included.outdated import BundledRelease, find_update
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from stead.project.agent.included_packages import describe
from tests.builder.conda.mirror import Mirror, render_plan

pytestmark = pytest.mark.slow


def test_the_version_is_solved_and_a_newer_library_outdates_it(tmp_path, monkeypatch) -> None:
    (tmp_path / "plans/server").mkdir(parents=True)
    (tmp_path / "plans/server/plan.toml").write_text(
        '[package]\nname = "server"\nversion = "%version%"\ndeps = ["conda:tool/%version%"]\n'
    )
    monkeypatch.setattr(provide, "PLANS", tmp_path / "plans")
    with Mirror() as mirror:
        mirror.add("base", "1.9")
        for version in ("1.0.1", "1.0.2", "2.0.0"):
            mirror.add("tool", version, depends=["base"])
        workshop = mirror.create_workshop(tmp_path)
        workshop.build(workshop.plan(render_plan(["included/server/1"], install="tool")))
        tree = InstalledTree(workshop.options.root)
        package = tree.get(Ident("acme", "server", "1.0.2"))
        release = BundledRelease(**asdict(describe(tree, package, "1")) | {"ident": package.ident})
        assert find_update(release, workshop.options) is None
        mirror.add("base", "1.10")
        update = find_update(release, workshop.options)
        assert update.program.environment.versions == {"base": "1.10", "tool": "1.0.2"}
