"""Install hooks: what their templates see, who runs them, and what they cannot do to us."""

import os
import signal
from pathlib import Path
from typing import Any

import pytest

from depot.client.install_hook import INSTALL_HOOK_OUTPUT_MAX, run_install_hook
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from steadlib.errors import ConfigError, InputError, ServiceError, StorageError
from steadlib.linux import procfs
from tests.support import deadlines
from tests.support.depot.simulator import ident, key_of, make_package
from tests.support.temporary_files import let_others_reach
from tests.support.waiting import until

APP = ident("acme/app")
CLEAN = {"PATH": "/usr/bin:/bin"}


class Place:
    """A root with one installed package, made for each test."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.root = Root(directory / "root")
        self.tree = InstalledTree(self.root)

    def install(self, hook: str, *, name: str = "acme/app", **more: Any) -> InstalledPackage:
        files = {"hooks/install": hook.encode()} | more.pop("files", {})
        path = make_package(self.directory, name, files=files, **more)
        return self.tree.install(path, lambda name: key_of(name.name, name.revision).public)

    def log(self, stream: str) -> bytes:
        return (self.root.service("app") / f"logs/install.{stream}.log").read_bytes()

    def status(self, package: InstalledPackage) -> str:
        return (package.path / "INSTALL_HOOK_STATUS").read_text().strip()


@pytest.fixture
def place(tmp_path: Path) -> Place:
    return Place(tmp_path)


def test_a_template_sees_the_package_and_its_configuration_only(place: Place) -> None:
    """`pkg` and `cfg`; no `sys`, no `svc`, no `bind`."""
    package = place.install(
        "#!/bin/sh\necho '{{cfg.a}}' '{{sys.ip}}{{svc.service}}{{bind.x}}' {{pkg.ident}}\n",
        default_config="a = 1\n",
    )
    run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert place.log("stdout") == f"1  {APP}\n".encode()


def test_a_hook_sees_files_of_config_install_rendered(place: Place) -> None:
    """config_install/ is rendered before the hook runs, with the user's configuration on top."""
    user = place.root.user_config("app")
    user.parent.mkdir(parents=True)
    user.write_text('name = "user"\n')
    package = place.install(
        "#!/bin/sh\ncat {{pkg.svc_config_install_path}}/etc/a.conf\n",
        files={"config_install/etc/a.conf": b"name={{cfg.name}} port={{cfg.port}}\n"},
        default_config='name = "default"\nport = 1\n',
    )
    run = run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert (run.code, place.log("stdout")) == (0, b"name=user port=1\n")


def test_a_link_of_the_services_user_leads_our_writing_nowhere(place: Place) -> None:
    """config_install/ belongs to the service's user, who must not make an installing root write
    elsewhere.
    """
    canary = place.directory / "shadow"
    canary.write_text("untouched")
    theirs = place.root.service("app") / "config_install"
    theirs.mkdir(parents=True)
    (theirs / "a.conf").symlink_to(canary)
    (theirs / "sub").symlink_to(place.directory)
    evil = {"config_install/a.conf": b"evil\n", "config_install/sub/shadow": b"evil\n"}
    package = place.install("#!/bin/sh\necho ran\n", files=evil)
    with pytest.raises(StorageError):
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert canary.read_text() == "untouched"
    assert (theirs / "a.conf").read_bytes() == b"evil\n"


def test_a_value_from_the_configuration_is_no_command(place: Place) -> None:
    """`sh` quotes."""
    package = place.install(
        "#!/bin/sh\necho {{sh cfg.word}}\n",
        default_config='word = "$(touch /tmp/x); `id`"\n',
        strict_templates=True,
    )
    run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert place.log("stdout") == b"$(touch /tmp/x); `id`\n"


def test_a_hook_gets_neither_our_token_nor_our_input(place: Place) -> None:
    """What whoever installs has in the environment is no package's business, except a few names."""
    package = place.install("#!/bin/sh\nenv\ncat\n")
    run_install_hook(
        package,
        place.tree,
        switch_user=False,
        environ=CLEAN | {"STEAD_TOKEN": "canary", "AWS_SECRET": "canary", "https_proxy": "seen"},
    )
    assert b"canary" not in place.log("stdout")
    assert b"https_proxy=seen" in place.log("stdout")


def test_a_package_called_token_does_not_get_our_token(place: Place) -> None:
    """STEAD_TOKEN would be its configuration by name."""
    package = place.install("#!/bin/sh\necho {{cfg.secret}}\n", name="acme/token")
    run_install_hook(
        package, place.tree, switch_user=False, environ=CLEAN | {"STEAD_TOKEN": 'secret = "canary"'}
    )
    assert (place.root.service("token") / "logs/install.stdout.log").read_bytes() == b"\n"


def test_a_hook_that_hangs_is_killed_with_its_children(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At the deadline the whole group ends; the status says that it did not succeed."""
    package = place.install(
        f"#!/bin/sh\nsleep 1000 & echo $! > {place.directory}/child\nsleep 1000\n"
    )
    deadlines.pass_when(monkeypatch, deadlines.written(place.directory / "child"))
    with pytest.raises(ServiceError, match=r"timed out after .* and was killed"):
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN, timeout_s=50)
    monkeypatch.undo()
    assert place.status(package) == "137"
    child = int((place.directory / "child").read_text())
    until("its child is gone", lambda: not procfs.is_alive(child))


def test_a_package_sets_the_time_out_of_its_hook(place: Place) -> None:
    """In service.toml, as for every other hook; the message says where."""
    package = place.install("#!/bin/sh\nsleep 1000\n", service="[timeouts]\ninstall = 0.5\n")
    with pytest.raises(ServiceError, match=r"timed out after 0.5 s and was killed") as caught:
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert "[service.timeouts] install = SECONDS" in caught.value.next


def test_a_hook_may_have_no_time_out(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """0 is no limit: then nothing is computed from the clock."""
    package = place.install("#!/bin/sh\necho done\n", service="[timeouts]\ninstall = 0\n")
    monkeypatch.setattr("hart.runtime.hook_timeouts.HOOK_TIMEOUTS_S", {"install": 0.0})
    assert run_install_hook(package, place.tree, switch_user=False, environ=CLEAN).code == 0


@pytest.mark.parametrize("umask", [0o000, 0o022, 0o077])
def test_nothing_of_a_hook_is_readable_by_other_users(place: Place, umask: int) -> None:
    """Its text and its configuration may hold passwords, and what it prints too; whatever the
    operator's umask is.
    """
    package = place.install(
        "#!/bin/sh\n# {{cfg.password}}\necho {{cfg.password}}\ntouch {{pkg.svc_data_path}}/made\n",
        files={"config_install/secret": b"{{cfg.password}}"},
        default_config='password = "canary"\n',
    )
    log = place.root.service("app") / "logs/install.stdout.log"
    log.parent.mkdir(parents=True)
    log.touch(0o644)  # of an earlier version
    before = os.umask(umask)
    try:
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    finally:
        os.umask(before)
    service = place.root.service("app")
    holding = [
        path for path in service.rglob("*") if path.is_file() and b"canary" in path.read_bytes()
    ]
    assert {path.name for path in holding} == {"install", "secret", "install.stdout.log"}
    assert [oct(path.stat().st_mode & 0o007) for path in holding] == ["0o0"] * 3
    assert (service / "data/made").stat().st_mode & 0o777 == 0o644


def test_a_user_file_that_cannot_be_read_stops_the_hook(place: Place) -> None:
    """A dangling link is not "no configuration": the hook would set up something else."""
    package = place.install("#!/bin/sh\ntouch {{pkg.svc_data_path}}/ran\n")
    user = place.root.user_config("app")
    user.parent.mkdir(parents=True)
    user.symlink_to("/nowhere")
    with pytest.raises(StorageError, match="broken symbolic link"):
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert not (place.root.service("app") / "data/ran").exists()


def test_a_hook_saved_with_a_byte_order_mark_runs(place: Place) -> None:
    """The kernel would not know its first line."""
    package = place.install("\ufeff#!/bin/sh\necho ran\n")
    run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert place.log("stdout") == b"ran\n"


def test_a_hook_that_floods_fills_no_disk(place: Place) -> None:
    """Each log has a cap; the hook itself goes on and ends well."""
    package = place.install(
        f"#!/bin/sh\nhead -c {3 * INSTALL_HOOK_OUTPUT_MAX} /dev/zero\nhead -c 10 /dev/zero >&2\n"
    )
    run = run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert (run.code, run.dropped) == (0, 2 * INSTALL_HOOK_OUTPUT_MAX)
    assert (len(place.log("stdout")), len(place.log("stderr"))) == (INSTALL_HOOK_OUTPUT_MAX, 10)


def test_what_a_hook_leaves_runs_on_and_does_not_hold_us(place: Place) -> None:
    """Also while it has our pipe open."""
    go, done = place.directory / "go", place.directory / "done"
    package = place.install(
        f"#!/bin/sh\necho done\n(until test -e {go}; do sleep 0.02; done; touch {done}) &\n"
    )
    assert (
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN, timeout_s=30).code
        == 0
    )
    assert place.log("stdout") == b"done\n"
    go.touch()
    until("it has done its work", done.exists)


def test_a_hook_that_dies_by_a_signal_says_so(place: Place) -> None:
    """Not as an exit code."""
    package = place.install("#!/bin/sh\nkill -TERM $$\n")
    with pytest.raises(ServiceError, match="SIGTERM") as caught:
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)
    assert caught.value.data["code"] == -signal.SIGTERM


def test_a_hook_without_interpreter_is_a_service_error(place: Place) -> None:
    """The first line names a program that is not there."""
    package = place.install("#!/no/such/program\n")
    with pytest.raises(ServiceError, match="cannot be started"):
        run_install_hook(package, place.tree, switch_user=False, environ=CLEAN)


def test_a_hook_that_cannot_be_rendered_does_not_run(place: Place) -> None:
    """Undefined value in a strict package; text that is not UTF-8; configuration that is no
    TOML.
    """
    strict = place.install(
        f"#!/bin/sh\ntouch {place.directory}/ran {{{{cfg.nothing}}}}\n", strict_templates=True
    )
    with pytest.raises(InputError):
        run_install_hook(strict, place.tree, switch_user=False, environ=CLEAN)
    (strict.path / "hooks/install").write_bytes(b"\xff\xfe")
    with pytest.raises(ConfigError, match="UTF-8"):
        run_install_hook(strict, place.tree, switch_user=False, environ=CLEAN)
    user = place.root.user_config("app")
    user.parent.mkdir(parents=True)
    user.write_text("= broken")
    with pytest.raises(InputError):
        run_install_hook(strict, place.tree, switch_user=False, environ=CLEAN)
    assert not (place.directory / "ran").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may switch users")
def test_a_hook_runs_as_the_service_s_user(place: Place) -> None:
    """Owner of its directories, and nothing more."""
    let_others_reach(place.directory)
    package = place.install(
        "#!/bin/sh\nid -un\ntouch {{pkg.svc_data_path}}/mine\n",
        svc_user="nobody",
        svc_group="nogroup",
    )
    run_install_hook(package, place.tree, switch_user=True, environ=CLEAN)
    assert place.log("stdout") == b"nobody\n"
    assert (place.root.service("app") / "data/mine").stat().st_uid != 0
