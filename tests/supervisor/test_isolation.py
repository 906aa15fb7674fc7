"""Tests for service isolation with real users, mounts and processes.

An isolated service runs as its own user, `hab-NAME`, in a mount namespace that hides other
services. A plan is the package definition, which can request access to extra paths.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from hart.root import Root
from hart.runtime.processes import get_hook_name
from steadlib.errors import ConfigError, ServiceError
from steadlib.linux import procfs
from steadlib.linux.service_user import derive_user_name, has_service_user
from supervisor.cli.backup.this_host import build_account_commands, read_users
from supervisor.features.firewall.table import Table, find_nft
from tests.support.supervisor.isolation import BANK, BLOG, RUN, get_owner, install_service, root
from tests.support.supervisor.real_supervisor import STEAD, run_supervisor
from tests.support.waiting import until

__all__ = ["root"]  # Fixtures.

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0, reason="creating users requires root"),
]

SLEEP = "#!/bin/sh\nexec sleep 600\n"
PRIVATE_SYSTEM = """
ip link set lo up
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/backups
mkdir /run/etc /run/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc
rm -rf /etc/systemd/system/stead*
echo ready
exec cat
"""


@pytest.fixture
def private_system() -> Iterator[Sequence[str]]:
    """Yield a command prefix that enters namespaces with their own users, units and firewall."""
    if not find_nft():
        pytest.skip("nftables is not installed")
    command = ["unshare", "--mount", "--net", "sh", "-ec", PRIVATE_SYSTEM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        yield "nsenter", f"--target={process.pid}", "--mount", "--net"


def run_in(root: Root, name: str, script: str) -> subprocess.CompletedProcess[str]:
    """Run a shell script inside a service's sandbox."""
    command = [*STEAD, "svc", "exec", f"--root={root.path}", name, "sh", "-c", script]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_service_cannot_see_other_services_or_supervisor_state(root: Root) -> None:
    for name in (BANK, BLOG):
        install_service(root, name)
    with run_supervisor(root) as host:
        bank, blog = (host.load(f"t/{name}", isolate=True) for name in (BANK, BLOG))
        assert get_owner(Path(f"/proc/{bank['pid']}")) == f"hab-{BANK}"
        # The status field `isolation` lists warnings.
        assert blog["isolation"] == []
        listing = run_in(root, BLOG, f"cd ../..; ls -d * svc/* pkgs/t/* /proc/{bank['pid']}")
        assert set(listing.stdout.split()) == {"pkgs", "svc", f"svc/{BLOG}", f"pkgs/t/{BLOG}"}
        # Search for the bank's secret. The brackets keep the pattern from matching itself.
        search = (
            f"grep -rlas 'secret-{BANK[:3]}[k]' {root.path} /proc/[0-9]*/environ; ls /tmp/note*"
        )
        assert run_in(root, BLOG, search).stdout == f"/tmp/note-{BLOG}\n"
        # As a control, the bank finds its own secret in addition to its note.
        assert run_in(root, BANK, search).stdout.count("\n") > 1
        assert run_in(root, BLOG, f"kill -0 {bank['pid']}").returncode != 0
        assert run_in(root, BLOG, f"kill -0 {blog['pid']}").returncode == 0
        assert not Path(f"/tmp/note-{BLOG}").exists()


def test_hooks_and_checks_run_in_service_sandbox(root: Root) -> None:
    script = f"test ! -e {root.sup} && grep -q 'NoNewPrivs:.1' /proc/self/status"
    files = {
        "hooks/init": f"#!/bin/sh\n{script} && touch /tmp/init\n",
        "hooks/post-run": f"#!/bin/sh\n{script} && touch /tmp/post-run\n",
    }
    install_service(root, BANK, files=files)
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}", isolate=True)
        host.until(
            "both hooks ran",
            lambda: not run_in(root, BANK, "ls /tmp/init /tmp/post-run").returncode,
        )
        checks = root.path / "checks.toml"
        checks.write_text(f'[exec]\n"{script}" = 0\n')
        command = [*STEAD, "verify", f"--root={root.path}", BANK, f"--checks-from={checks}"]
        assert subprocess.run(command, timeout=60, check=False).returncode == 0


def test_a_refused_write_is_shown_until_the_plan_allows_it(root: Root, tmp_path: Path) -> None:
    spool, media = tmp_path / "host/spool", tmp_path / "media"
    media.mkdir()
    (media / "logo").write_text("logo")
    media.chmod(0o777)
    run = RUN.replace("exec sleep", f"touch {media}/new\nexec sleep")
    install_service(root, BANK, f'readable_paths = ["{media}/"]\n', {"hooks/run": run})
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}", isolate=True)
        setting = f'writable_paths = ["{media}/"]'
        host.until(
            "the status suggests the setting",
            lambda: setting in str(host.service_status(BANK)["isolation"]),
        )
        assert run_in(root, BANK, f"cat {media}/logo").stdout == "logo"
        assert not (media / "new").exists()
        settings = f'writable_paths = ["{media}/", "{spool}/"]\n'
        install_service(root, BANK, settings, {"hooks/run": run}, version=2)
        host.load(f"t/{BANK}/2", force=True)
        host.until("the write succeeds", (media / "new").exists)
        assert get_owner(spool) == f"hab-{BANK}"
        assert host.service_status(BANK)["isolation"] == []


def test_data_ownership_changes_when_isolation_is_toggled(root: Root) -> None:
    run = RUN.replace("/tmp/", "var/")
    install_service(root, BANK, files={"service.toml": "overlap = true\n", "hooks/run": run})
    note = root.service(BANK) / "data/note"
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}")
        host.until("the data exists", note.exists)
        note.write_text("kept")
        first_owner = get_owner(note)
        for isolate, owner in ((True, f"hab-{BANK}"), (False, first_owner)):
            row = host.load(f"t/{BANK}", force=True, isolate=isolate)
            assert (get_owner(Path(f"/proc/{row['pid']}")), get_owner(note)) == (owner, owner)
            assert note.read_text() == "kept"


def test_workers_change_their_user_with_the_service(root: Root) -> None:
    files = {
        "service.toml": "overlap = true\n[process.worker]\n",
        "hooks/run": SLEEP,
        f"hooks/{get_hook_name('worker')}": SLEEP,
    }
    install_service(root, BANK, files=files)
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}")
        host.until("the worker runs", lambda: host.service_status(BANK)["processes"][0]["pid"])
        host.load(f"t/{BANK}", force=True, isolate=True)
        host.until(
            "the worker runs again", lambda: host.service_status(BANK)["processes"][0]["pid"]
        )
        worker_pid = host.service_status(BANK)["processes"][0]["pid"]
        host.until(
            "the process is isolated",
            lambda: get_owner(Path(f"/proc/{worker_pid}")) == f"hab-{BANK}",
        )


def test_a_process_that_predates_its_isolation_is_not_adopted_as_isolated(root: Root) -> None:
    install_service(root, BANK, files={"service.toml": "[limits]\n", "hooks/run": SLEEP})
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}")
        supervisor_pid = host.send_command("sup status")["pid"]
        os.kill(supervisor_pid, signal.SIGSTOP)
        spec = root.sup / f"specs/{BANK}.spec"
        spec.write_text("isolate = true\n" + spec.read_text())
        host.kill_supervisor(supervisor_pid)
        host.until(
            "the process is isolated",
            lambda: get_owner(Path(f"/proc/{host.service_status(BANK)['pid']}")) == f"hab-{BANK}",
        )
        host.until_state(BANK, "ready")
        pid = host.service_status(BANK)["pid"]
        host.kill_supervisor()
        host.until_state(BANK, "ready")
        assert host.service_status(BANK)["pid"] == pid


def test_later_releases_and_restored_hosts_keep_the_user(root: Root) -> None:
    install_service(root, BANK)
    (root.service(BANK) / "data").mkdir(parents=True, mode=0o755)
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}", isolate=True)
        assert not (root.service(BANK) / "data").stat().st_mode & 0o007
        hook = "#!/bin/sh\ntouch {{sh pkg.svc_var_path}}/installed\n"
        install_service(root, BANK, files={"hooks/install": hook}, version=2)
        host.load(f"t/{BANK}/2", force=True)
        assert get_owner(root.service(BANK) / "var/installed") == f"hab-{BANK}"
    # Export the user, delete it, and recreate it as a restore would.
    ((entry_id, table),) = read_users([f"hab-{BANK}"])
    subprocess.run(["userdel", entry_id.name], check=True)
    for command in build_account_commands(entry_id.name, table, {}, ()):
        subprocess.run(command, check=True)
    assert has_service_user(BANK)


def test_uninstall_removes_firewall_table_and_purge_removes_users(
    root: Root, private_system: Sequence[str]
) -> None:
    def run(*command: str) -> str:
        return subprocess.check_output([*private_system, *command], text=True, timeout=120)

    def list_accounts() -> list[str]:
        return re.findall(rf"(?m)^hab-{BANK}:", run("cat", "/etc/passwd", "/etc/group"))

    run("nft", "add table inet other")
    install_service(root, BANK)
    with run_supervisor(root, "--no-mdns", within=private_system) as host:
        host.load(f"t/{BANK}", isolate=True)
        host.send_command("stop", name=BANK)
        # A supervisor that exits normally deletes its table itself.
        supervisor_pid = host.send_command("sup status")["pid"]
        os.kill(supervisor_pid, signal.SIGSTOP)
        host.process.kill()
        host.process.wait()
        os.kill(supervisor_pid, signal.SIGKILL)
        until("the supervisor has exited", lambda: not procfs.is_alive(supervisor_pid))
    assert Table(root).name in run("nft", "list tables")

    run(*STEAD, "sup", "uninstall", "--yes", f"--root={root.path}")
    assert run("nft", "list tables") == "table inet other\n"
    # The user and its group remain.
    assert len(list_accounts()) == 2
    assert (root.service(BANK) / "data/note").exists()

    run(*STEAD, "sup", "uninstall", "--yes", "--purge", f"--root={root.path}")
    assert list_accounts() == []
    assert not root.service(BANK).exists()


def test_a_plan_cannot_ask_for_the_files_of_another_service(root: Root) -> None:
    install_service(root, BLOG, f'readable_paths = ["{root.service(BANK)}/data/uploads/"]\n')
    with run_supervisor(root) as host, pytest.raises(ConfigError):
        host.load(f"t/{BLOG}", isolate=True)


def test_a_second_service_of_a_package_gets_its_own_data(root: Root) -> None:
    package = root.package(install_service(root, BANK, 'data = ["kept/"]\n'))
    (package / "kept").symlink_to(root.service(BANK) / "data")
    with run_supervisor(root) as host:
        host.load(f"t/{BANK}", isolate=True)
        host.load(f"t/{BANK}", name=BLOG, isolate=True)
        assert run_in(root, BLOG, f"touch {package}/kept/staged").returncode == 0
        assert (root.service(BLOG) / "data/staged").exists()
        assert not (root.service(BANK) / "data/staged").exists()
        with pytest.raises(ConfigError):
            host.load(f"t/{BANK}", name=BLOG, force=True, share_data=True)


def test_an_unrelated_user_with_the_same_name_is_not_used(root: Root) -> None:
    install_service(root, BANK)
    subprocess.run(["useradd", "--system", derive_user_name(BANK)], check=True)
    try:
        with run_supervisor(root) as host, pytest.raises(ServiceError):
            host.load(f"t/{BANK}", isolate=True)
    finally:
        subprocess.run(["userdel", derive_user_name(BANK)], check=True)


def test_host_without_mount_namespaces_separates_users_and_warns(root: Root) -> None:
    install_service(root, BANK, files={"service.toml": "[limits]\n", "hooks/run": SLEEP})
    with run_supervisor(root, within=["setpriv", "--bounding-set=-sys_admin"]) as host:
        row = host.load(f"t/{BANK}", isolate=True)
        assert get_owner(Path(f"/proc/{row['pid']}")) == f"hab-{BANK}"
        assert row["isolation"]
