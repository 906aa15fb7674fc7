"""Chef Habitat's supervisor can run packages that Stead has built."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.support.fleet.habitat_host import habitat_host, needs_habitat

pytestmark = needs_habitat


def test_habitat_runs_packages_built_from_the_plan_init_template(tmp_path: Path) -> None:
    """The package `odd` has a setting with shell metacharacters, which must arrive unchanged."""
    stead = Path(sys.executable).with_name("stead")
    for name in ("hello", "odd"):
        subprocess.run([stead, "plan", "init", name], cwd=tmp_path, check=True, capture_output=True)
    plan = (tmp_path / "odd/plan.toml").read_text()
    (tmp_path / "odd/plan.toml").write_text(
        plan.replace('run = "', 'run = "TEXT={{sh cfg.message}} ')
    )
    (tmp_path / "odd/default.toml").write_text('message = "it\'s $HOME; `id`"\nevery_s = 1\n')
    (tmp_path / "odd/odd.sh").write_text(
        '#!/bin/sh\nwhile true; do echo "<$TEXT>"; sleep "$2"; done\n'
    )
    with habitat_host(tmp_path) as host:
        host.run("stead origin key generate me")
        for plan in ("hello", "odd"):
            host.run(f"stead pkg build {plan} --origin me --format both")
        host.run("for file in results/*.hart; do hab pkg install $file || exit; done")
        host.start_habitat()
        for name, expected_line in (
            ("hello", "hello.default(O): Hello, world"),
            ("odd", "odd.default(O): <it's $HOME; `id`>"),
        ):
            host.run(f"hab svc load me/{name} --channel stable")
            host.until(
                f"{name} logs its message",
                lambda expected_line=expected_line: expected_line in host.tail(),
            )
        assert "Deprecated" not in host.log.read_text("utf-8", "replace")
