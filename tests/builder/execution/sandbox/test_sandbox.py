"""Builds in a real sandbox: what a plan cannot do, and what older plans still can."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from builder.execution.reporter import Reporter
from builder.studio import clear, run
from steadlib.errors import BuildError, SteadError
from tests.support.builder.workshop import Workshop

HAS_SANDBOX = shutil.which("bwrap") is not None and (
    subprocess.run(
        ["bwrap", "--unshare-user", "--unshare-net", "--ro-bind", "/", "/", "true"],
        check=False,
        capture_output=True,
    ).returncode
    == 0
)
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not HAS_SANDBOX, reason="bubblewrap cannot be used here"),
]
CONNECT = "python3 -c 'import socket; socket.create_connection((\"192.0.2.1\", 80), 1)'"


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def plan(workshop: Workshop, build: str, settings: str = "network = false") -> Path:
    table = f"[build]\n{settings}\n" if settings else ""
    return workshop.plan(
        f"[package]\nname = 'tiny'\nversion = '1'\n{table}[steps]\nbuild = '''{build}'''\n"
    )


def install(workshop: Workshop, step: str, settings: str = "network = false") -> Path:
    table = f"[build]\n{settings}\n" if settings else ""
    return workshop.plan(
        f"[package]\nname = 'tiny'\nversion = '1'\n{table}[steps]\ninstall = '''{step}'''\n"
    )


def test_a_step_that_reads_a_key_is_stopped_and_named(workshop: Workshop) -> None:
    """The key cache is not there."""
    with pytest.raises(BuildError, match=r"tried to read .*/keys/\*"):
        workshop.build(plan(workshop, f"cat {workshop.keys.path}/*.key"))


def test_a_step_that_writes_outside_is_stopped_and_named(workshop: Workshop) -> None:
    """Neither to the host nor to the plan's own folder."""
    with pytest.raises(BuildError, match="tried to write to /usr/planted"):
        workshop.build(plan(workshop, "touch /usr/planted"))
    with pytest.raises(BuildError, match=r"tried to write to .*/plan/x"):
        workshop.build(plan(workshop, 'touch "$plan_dir/x"'))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root owns the devices")
def test_all_users_can_use_the_hosts_devices_after_a_build(workshop: Workshop) -> None:
    """Programs set the mode of a file that they believe to have written. Another build may do so
    when this one begins.
    """
    Path("/dev/full").chmod(0o600)
    workshop.build(plan(workshop, "chmod 600 /dev/full || true", ""))
    assert Path("/dev/full").stat().st_mode & 0o777 == 0o666


def test_a_step_that_opens_the_network_is_stopped_and_named(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """At once, and again when it fails."""
    with pytest.raises(BuildError, match="tried to use the network"):
        workshop.build(plan(workshop, CONNECT))
    assert "step build tried to use the network" in capsys.readouterr().err


def test_an_older_plan_gets_the_network_when_it_tries_to_use_it(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """From fresh directories, with a warning that names the key. The next build starts with the
    network.
    """
    folder = plan(
        workshop,
        'echo x >>"$plan_dir/runs"; test ! -e y; touch y; test "$(wc -l </proc/net/route)" -gt 1 '
        f"|| {CONNECT}",
        "",
    )
    workshop.build(folder)
    assert "set network = true under [build]" in capsys.readouterr().err
    assert (folder / "runs").read_text() == "x\nx\n"
    workshop.build(folder, release="20260102030406")
    assert (folder / "runs").read_text() == "x\nx\nx\n"


def test_an_older_plan_may_write_to_the_host(
    workshop: Workshop, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It does so without the sandbox; a plan that says whether it needs the network is refused."""
    tool = tmp_path / "tool"
    (tool / "bin").mkdir(parents=True)
    environ = {"PATH": f"{workshop.options.environ['PATH']}:{tool}/bin"}  # steps see it, read-only
    step = f'touch "{tool}/new"'
    with pytest.raises(BuildError, match="tried to write to"):
        workshop.build(plan(workshop, step), environ=environ)
    workshop.build(plan(workshop, step, ""), environ=environ)
    assert "Retrying the build without the sandbox" in capsys.readouterr().err
    assert (tool / "new").exists()


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A folder of the host that steps do not see."""
    made = tmp_path / "srv" / "tree"
    made.mkdir(parents=True)
    (made / "file").write_text("of the host\n")
    return made


@pytest.mark.parametrize(
    "step",
    [
        'cp -a {tree}/file "$out"',
        # does not fail in the sandbox
        'if [ -f {tree}/file ]; then cp {tree}/file "$out"; else echo none >"$out/file"; fi',
        # names no path
        (
            "python3 -c \"import socket as s; s.socket(s.AF_UNIX).connect('{tree}/socket')\"; "
            'cp {tree}/file "$out"'
        ),
        '{tree}/tool "$out"',
    ],
)
def test_an_older_plan_may_read_files_of_the_host(
    workshop: Workshop, tree: Path, step: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """It does so without the sandbox, from the start when it is built again; a plan that says
    whether it needs the network is refused.
    """
    (tree / "tool").write_text(f'#!/bin/sh\ncp {tree}/file "$1"\n')
    (tree / "tool").chmod(0o755)
    text = step.format(tree=tree)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tree / "socket"))
        server.listen()
        built = workshop.build(install(workshop, text, ""))
        assert (workshop.install(built).path / "file").read_text() == "of the host\n"
        assert capsys.readouterr().err.count("without the sandbox for backward compatibility") == 1
        built = workshop.build(install(workshop, text, ""), release="20260102030406")
        assert built.logs is not None
        assert len(list(built.logs.iterdir())) == 2
        if " else " not in text:
            with pytest.raises(BuildError):
                workshop.build(install(workshop, text), release="20260102030407")


def test_an_older_plan_may_use_a_server_of_the_host(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """The sandbox without a network has a loopback of its own."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        workshop.build(
            plan(
                workshop,
                f"python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", {port}), 1)'",
                "",
            )
        )
    assert "Retrying the build with network access" in capsys.readouterr().err


def test_no_plan_gets_signing_keys_by_asking(workshop: Workshop) -> None:
    """Other files of the host yes, for older plans."""
    with pytest.raises(BuildError, match=r"tried to read .*/keys/\*"):
        workshop.build(plan(workshop, f"cat {workshop.keys.path}/*.key", ""))


def test_an_older_plan_of_habitat_may_read_files_of_the_host(
    workshop: Workshop, tree: Path
) -> None:
    """Also while it is sourced, and for an archive that it unpacks."""
    subprocess.run(["tar", "-cf", tree / "x.tar", "-C", tree, "file"], check=True)
    plan_sh = f"{SHELL_PLAN}do_build() {{ :; }}\n"
    text = plan_sh.replace("pkg_version=1", f"pkg_version=$(wc -l <{tree}/file)")
    text = text.replace("echo small", f'cp {tree}/file "$pkg_prefix/copied"; echo small')
    built = workshop.build(workshop.plan(text, file="plan.sh"))
    assert (built.ident.version, (workshop.install(built).path / "copied").read_text()) == (
        "1",
        "of the host\n",
    )
    text = plan_sh.replace(
        "echo small", f'ln -s {tree}/x.tar "$HAB_CACHE_SRC_PATH/"; unpack_file x.tar; echo small'
    )
    workshop.build(workshop.plan(text, file="plan.sh"), release="20260102030406")


def test_paths_that_compilers_write_are_the_same_on_every_host(tmp_path: Path) -> None:
    """They depend on neither the root nor the release."""
    logs = []
    for name in ("one", "another"):
        built = Workshop(tmp_path / name).build(
            plan(Workshop(tmp_path / name), 'echo "$PWD $HOME $TMPDIR"; id -un; hostname')
        )
        assert built.logs is not None
        logs.append((built.logs / "01-build.log").read_text())
    assert logs == ["/build/src /build/home /build/tmp\nbuild\nbuild\n"] * 2


@pytest.mark.parametrize(
    ("build", "limit", "words"),
    [
        ("fork() { sleep 30 & fork; }; fork", "pids = 40", "ran 40 processes at once"),
        ("head -c 40M /dev/zero >big; sleep 30", 'disk = "10 MiB"', "wrote more than 10 MiB"),
        ("yes", 'output = "2 MiB"', "printed more than 2 MiB"),
        (
            "python3 -c 'x = b\"x\" * 90_000_000; import time; time.sleep(30)'",
            'memory = "50 MiB"',
            "used more than 50 MiB of memory",
        ),
        ("sleep 30", "time_s = 0.5", "ran for more than 0.5 s"),
    ],
)
def test_a_step_without_end_is_stopped_and_named(
    workshop: Workshop, build: str, limit: str, words: str
) -> None:
    """With the key that allows more."""
    with pytest.raises(BuildError, match=words) as caught:
        workshop.build(plan(workshop, build, f"network = false\n[build.limits]\n{limit}"))
    assert f"{limit.split(maxsplit=1)[0]} under [build.limits]" in caught.value.next


def test_caches_are_kept_between_builds_and_not_packaged(workshop: Workshop) -> None:
    """Those of a tool, and a path below $src."""
    build = 'cat "$GOCACHE/x" work/x || true; echo kept | tee "$GOCACHE/x" >work/x'
    folder = plan(workshop, build, 'network = false\ncache = ["go", "work"]')
    first, second = workshop.build(folder), workshop.build(folder, release="20260102030406")
    assert first.logs is not None
    assert second.logs is not None
    assert "kept" not in (first.logs / "01-build.log").read_text()
    assert (second.logs / "01-build.log").read_text() == "kept\nkept\n"
    assert not [path for path in workshop.install(second).path.rglob("*") if path.name == "x"]


def test_passed_variables_reach_the_steps_but_not_the_log(workshop: Workshop) -> None:
    """Certificates are readable where the variable says."""
    certificate = workshop.base / "corp.pem"
    certificate.write_text("certified\n")
    environ = {
        **workshop.options.environ,
        "HAB_STUDIO_SECRET_WORD": "canary-1",
        "SSL_CERT_FILE": str(certificate),
        "OTHER": "canary-2",
    }
    folder = plan(
        workshop,
        'cat "$SSL_CERT_FILE"; test "$WORD" = canary-1; env',
        'network = false\npass_env = ["SSL_CERT_FILE"]',
    )
    built = workshop.build(folder, environ=environ)
    assert built.logs is not None
    log = (built.logs / "01-build.log").read_text()
    assert log.startswith("certified\n")
    assert "canary" not in log


SHELL_PLAN = """
pkg_name=small
pkg_version=1
pkg_origin=acme
do_install() { echo small >"$pkg_prefix/small"; }
"""


def test_a_plan_of_habitat_has_the_same_sandbox(workshop: Workshop) -> None:
    """Its top-level code too, and nothing that it asks for is read or written outside."""
    secret = workshop.base / "secret.tar"
    subprocess.run(["tar", "-cf", secret, "-C", workshop.base, "keys"], check=True)
    for name, text, words in (
        (
            "read",
            f"pkg_description=$(cat {secret})\nset -e; cat {secret}",
            "secret.tar: No such file",
        ),
        (
            "unpack",
            f'do_build() {{ ln -s {secret} "$HAB_CACHE_SRC_PATH/x.tar"; unpack_file x.tar; }}',
            "x.tar",
        ),
        ("write", "do_build() { touch /usr/planted; }", "tried to write to /usr/planted"),
    ):
        with pytest.raises(SteadError, match=words):
            workshop.build(
                workshop.plan(
                    SHELL_PLAN + text, name=name, file="plan.sh", build_dot_toml="network = false"
                )
            )


def test_a_plan_of_habitat_gets_the_network_and_settings_beside_it(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """If it tries to use it, unless build.toml says that it does not need it."""
    text = SHELL_PLAN + f'do_build() {{ test "$(wc -l </proc/net/route)" -gt 1 || {CONNECT}; }}\n'
    workshop.build(workshop.plan(text, file="plan.sh"))
    assert "set network = true in build.toml next to plan.sh" in capsys.readouterr().err
    with pytest.raises(BuildError, match="tried to use the network"):
        workshop.build(
            workshop.plan(text, file="plan.sh", build_dot_toml="network = false"),
            release="20260102030406",
        )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root builds what belongs to others")
def test_root_builds_a_plan_in_the_closed_home_of_another_user(workshop: Workshop) -> None:
    """As with sudo."""
    folder = plan(workshop, 'test -f "$plan_dir/plan.toml"')
    os.chown(folder, 65534, 65534)
    folder.chmod(0o700)
    workshop.build(folder)


def test_without_bubblewrap_a_build_warns_and_works(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """With the command that installs it."""
    which = shutil.which
    monkeypatch.setattr(
        "builder.execution.sandbox.host.shutil.which",
        lambda name, **more: None if name == "bwrap" else which(name, **more),
    )
    workshop.build(
        plan(
            workshop,
            'echo x >>work/x; test "$PWD" != /build/src',
            'network = false\ncache = ["work"]',
        )
    )
    said = capsys.readouterr().err
    assert said.count("bubblewrap is not installed") == 1
    assert "install bubblewrap" in said


def test_a_studio_keeps_its_files_until_it_is_removed(workshop: Workshop) -> None:
    """A command there has the plan's sources, variables and steps."""
    folder = workshop.plan(
        "[package]\nname = 'tiny'\nversion = '1'\n[[source]]\nfile = 'hello'\n[steps]\n"
        "build = 'cp hello built'\n",
        hello="hi",
    )
    assert (
        run(folder, ["eval", 'step build; test "$name" = tiny'], workshop.options, Reporter()) == 0
    )
    assert run(folder, ["test", "-f", "built"], workshop.options, Reporter()) == 0
    assert clear(folder, workshop.options)
    assert not clear(folder, workshop.options)
    assert run(folder, ["test", "-f", "built"], workshop.options, Reporter()) == 1
