"""Tests for resource limits and privilege restrictions of services, with real processes.

The status field `less` lists the restrictions that the host could not enforce.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from steadlib.limits import MIB
from supervisor.model.spec.spec import ServiceSpec
from tests.support.supervisor.real_supervisor import SERVICE_TOML, install_package, run_supervisor

pytestmark = pytest.mark.slow

WEB = "t/web/1.0/20260101000000"
LIMITS = 'private_tmp = true\n[limits]\nmemory = "256 MiB"\nnofile = 300\n[logs]\nkeep = "2 MiB"\n'
ALLOCATES_300_MIB = '#!/bin/sh\nexec python3 -c "kept = bytearray(300 << 20)"\n'


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_package_and_operator_limits_are_merged_and_reported(root: Root) -> None:
    """Changing a limit restarts the service, whereas an invalid limit is rejected without
    effect.
    """
    install_package(root, WEB, files={"service.toml": LIMITS + SERVICE_TOML})
    with run_supervisor(root) as host:
        row = host.load("t/web", limits=["pids=100"])
        assert "memory 256 MiB" in row["containment"]
        assert "nofile 300" in row["containment"]
        assert "pids 100" in row["containment"]
        assert row["containment"].startswith(host.send_command("sup status")["containment"])
        assert (
            "Max open files            300                  300"
            in Path(f"/proc/{row['pid']}/limits").read_text()
        )
        # A private /tmp is unavailable exactly if it would hide Stead's own root directory.
        assert any("private /tmp" in line for line in row["less"]) == str(root.path).startswith(
            ("/tmp/", "/var/tmp/")
        )
        assert f"TMPDIR={root.service('web')}/tmp" in Path(
            f"/proc/{row['pid']}/environ"
        ).read_text().split("\0")
        # The holder, the parent of all services, writes the logs and enforces their size limit.
        holder_record = json.loads((root.sup / "held" / "web.json").read_text())
        assert holder_record["log_keep"] == 2 * MIB
        with pytest.raises(FormatError, match="memory '5' is not between"):
            host.load("t/web", force=True, limits=["memory=5"])
        with pytest.raises(FormatError, match="'disk' is not a known limit"):
            host.load("t/web", force=True, limits=["disk=5"])
        assert host.service_status("web")["pid"] == row["pid"]
        # An empty value resets `pids` to its default of 8192.
        restarted = host.load("t/web", force=True, limits=["pids=", "nofile=200"])
        assert restarted["pid"] != row["pid"]
        assert "nofile 200, pids 8192" in restarted["containment"]
        spec = ServiceSpec.parse((root.path / "sup/default/specs/web.spec").read_text(), thing="it")
        assert spec.limits == {"nofile": 200}
        host.kill_supervisor()
        host.until_state("web", "ready")
        assert host.service_status("web")["containment"] == restarted["containment"]


def test_oom_kill_is_reported(root: Root) -> None:
    install_package(
        root,
        WEB,
        files={"service.toml": "", "hooks/run": ALLOCATES_300_MIB, "config/service.json": ""},
    )
    with run_supervisor(root) as host:
        host.load("t/web", wait_s=0, limits=["memory=64MiB"])
        host.until("the service has failed", lambda: host.service_status("web")["failures"] > 0)
        if any("memory" in line for line in host.service_status("web")["less"]):
            pytest.skip("; ".join(host.service_status("web")["less"]))
        host.until(
            "the status shows the OOM kill",
            lambda: (
                "was killed by SIGKILL: out of memory (limit 64 MiB)"
                in str(host.service_status("web")["why"])
            ),
        )


def test_no_new_privs_is_set_unless_operator_opts_out(root: Root) -> None:
    install_package(root, WEB)
    with run_supervisor(root) as host:
        for is_allowed in (False, True):
            row = host.load("t/web", force=True, new_privileges=is_allowed)
            assert (
                f"NoNewPrivs:\t{int(not is_allowed)}"
                in Path(f"/proc/{row['pid']}/status").read_text()
            )
