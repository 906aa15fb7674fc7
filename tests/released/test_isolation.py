"""Test service isolation (`--isolate`) together with older releases of Stead.

An isolated service has its own user and a restricted view of the file system. The holder is the
parent process that starts services and outlives supervisor upgrades.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.paths import PROJECT
from tests.support.released.releases import STEAD, extract_release, write_python_wrapper
from tests.support.supervisor import real_supervisor
from tests.support.supervisor.isolation import BANK, get_owner, install_service, root  # noqa: F401  A fixture.
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize("release", ["79fb560", "6e80becf", "ef783e63", "d3c39a4f"])
def test_isolate_option_is_rejected_for_an_older_supervisor(release: str, tmp_path: Path) -> None:
    """The supervisor would ignore the option, so the command must fail before anything runs."""
    old_root = Root(tmp_path / "root")
    install_package(old_root, "t/web/1/20260101000000")
    (tmp_path / "host.toml").write_text('[service.web]\nident = "t/web"\nisolate = true\n')
    older = (write_python_wrapper(extract_release(release, tmp_path), tmp_path / "python"), *STEAD)
    with run_supervisor(old_root, "--own-user", "--no-mdns", stead=older) as host:
        for line in ("svc load t/web --isolate", f"apply {tmp_path}/host.toml --yes"):
            command = [*real_supervisor.STEAD, *line.split(), f"--root={old_root.path}"]
            result = subprocess.run(command, timeout=120, check=False)
            assert result.returncode == ConflictError.exit_code
        assert host.send_command("status") == []
        assert host.recorded_events("web") == []


@pytest.mark.skipif(os.geteuid() != 0, reason="creating users requires root")
@pytest.mark.parametrize("release", ["ef783e63", "d3c39a4f", "89ebd8b4"])
def test_service_is_isolated_under_an_older_holder(
    release: str,
    root: Root,  # noqa: F811
    tmp_path: Path,
) -> None:
    """After an upgrade in place, the holder still runs the code with which it was started."""
    code = tmp_path / "code"
    code.symlink_to(extract_release(release, tmp_path))
    install_service(root, BANK)
    with run_supervisor(
        root, stead=(write_python_wrapper(code, tmp_path / "python"), *STEAD)
    ) as host:
        # Upgrade in place: the holder restarts the killed supervisor from the current code.
        code.unlink()
        code.symlink_to(PROJECT)
        host.kill_supervisor()
        process = Path("/proc", str(host.load(f"t/{BANK}", isolate=True)["pid"]))
        assert get_owner(process) == f"hab-{BANK}"
        # The service sees its own directory, but not the supervisor's.
        assert Path(f"{process}/root{root.service(BANK)}").exists()
        assert not Path(f"{process}/root{root.sup}").exists()
