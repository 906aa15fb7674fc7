"""Run the backup and restore commands from docs/reference/operations.md.

The test backs up a host that has a service and a secret, and restores it into an empty root
directory. The packages come from a depot.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import find_processes_in
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.tutorials import find_missing_lines, parse_shell_blocks, run_shell_script

SET_UP_HOST = """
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
SWITCH_TO_EMPTY_HOST = """
stead sup term
export STEAD_ROOT=$PWD/empty
"""
VERIFY_AND_STOP = """
stead svc status
until stead svc logs hello | grep first-secret; do sleep 0.1; done
stead sup term
kill %1
wait
"""


@pytest.mark.slow
def test_documented_backup_restores_onto_an_empty_host(tmp_path: Path) -> None:
    """The documented commands must be sufficient, without any additional step."""
    page = (PROJECT / "docs/reference/operations.md").read_text()
    (section,) = re.findall(r"^## Backup\n(.*?)(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    (export, _), (restore, _) = parse_shell_blocks(section)
    port = free_port()
    script = (
        "set -eu\n"
        + SET_UP_HOST.format(port=port)
        + export
        + SWITCH_TO_EMPTY_HOST
        + restore
        + VERIFY_AND_STOP
    )
    code, output = run_shell_script(
        script,
        tmp_path,
        timeout_s=110,
        STEAD_DEPOT_URL=f"http://127.0.0.1:{port}",
        STEAD_ROOT=str(tmp_path / "root"),
    )
    assert code == 0, output
    assert not find_missing_lines(
        ["+ restore key me-…", "+ restore secret message…", "hello …ready…", "…first-secret…"],
        output.splitlines(),
    ), output
    assert not find_processes_in(tmp_path), "processes are still running"
