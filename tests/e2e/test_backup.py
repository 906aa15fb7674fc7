"""docs/reference/operations.md, Backup: its commands, typed on a host and then on an empty one,
with packages from a depot.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import running_under
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.tutorials import blocks, missing, typed

BEFORE = """
export STEAD_ORIGIN=me
stead origin key generate me
stead plan init hello && stead pkg build hello
stead depot serve --port {port} --data depot > depot.log 2>&1 &
export STEAD_TOKEN=$(stead depot token create --account me --scope admin --data depot)
stead origin create me
stead pkg upload results/me-hello-*.hart --channel stable
stead sup run > supervisor.log 2>&1 &
stead sup status --wait 60
stead svc load me/hello --wait 60
echo first-secret | stead config apply --secret hello.default message --for "$(hostname)"
stead svc status --wait 60
"""
BETWEEN = """
stead sup term
export STEAD_ROOT=$PWD/empty
"""
AFTER = """
stead svc status
until stead svc logs hello | grep first-secret; do sleep 0.1; done
stead sup term
kill %1
wait
"""


@pytest.mark.slow
def test_the_backup_of_a_host_restores_it_on_an_empty_one(tmp_path: Path) -> None:
    """As the page says it, without a step that it does not have."""
    page = (PROJECT / "docs/reference/operations.md").read_text()
    (section,) = re.findall(r"^## Backup\n(.*?)(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    (export, _), (restore, _) = blocks(section)
    port = free_port()
    script = "set -eu\n" + BEFORE.format(port=port) + export + BETWEEN + restore + AFTER
    code, shown = typed(
        script,
        tmp_path,
        timeout_s=110,
        STEAD_DEPOT_URL=f"http://127.0.0.1:{port}",
        STEAD_ROOT=str(tmp_path / "root"),
    )
    assert code == 0, shown
    assert not missing(
        ["+ restore key me-…", "+ restore secret message…", "hello …ready…", "…first-secret…"],
        shown.splitlines(),
    ), shown
    assert not running_under(tmp_path), "left running"
