"""Tests for builds in a real bubblewrap sandbox.

A plan that sets `network` under `[build]` is strictly confined. A legacy plan lacks that key, and
is retried with network access if it tries to use the network.

A `Workshop` builds and installs packages in a temporary Stead root directory.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from builder.execution.reporter import Reporter
from builder.execution.sandbox import devices
from builder.studio import clear, run
from steadlib.errors import BuildError, ErrorCode, PlanError, SteadError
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


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


@pytest.fixture
def read_only_dir(workshop: Workshop, tmp_path: Path) -> Path:
    """Return a host directory that the sandbox mounts read-only, because its `bin` is on PATH."""
    directory = tmp_path / "tool"
    (directory / "bin").mkdir(parents=True)
    environ = {"PATH": f"{workshop.options.environ['PATH']}:{directory}/bin"}
    workshop.options = replace(workshop.options, environ=environ)
    return directory


def format_network_attempt() -> str:
    """Return a command that tries to connect, but only from the sandbox's own network namespace.

    In the test's namespace, the command succeeds without sending anything.
    """
    test_namespace = Path("/proc/thread-self/ns/net").stat().st_ino
    return (
        "python3 -c 'import os, socket\n"
        f'if os.stat("/proc/self/ns/net").st_ino != {test_namespace}:\n'
        '    socket.create_connection(("192.0.2.1", 80), 1)\''
    )


def write_build_plan(workshop: Workshop, build: str, settings: str = "network = false") -> Path:
    """Write a plan with one build step. Empty `settings` make it a legacy plan."""
    table = f"[build]\n{settings}\n" if settings else ""
    return workshop.plan(
        f"[package]\nname = 'tiny'\nversion = '1'\n{table}[steps]\nbuild = '''{build}'''\n"
    )


def write_install_plan(workshop: Workshop, step: str, settings: str = "network = false") -> Path:
    table = f"[build]\n{settings}\n" if settings else ""
    return workshop.plan(
        f"[package]\nname = 'tiny'\nversion = '1'\n{table}[steps]\ninstall = '''{step}'''\n"
    )


def test_reading_signing_keys_is_blocked_and_reported(workshop: Workshop) -> None:
    with pytest.raises(BuildError, match=r"tried to read .*/keys/\*"):
        workshop.build(write_build_plan(workshop, f"cat {workshop.keys.path}/*.key"))


def test_writing_to_host_or_plan_directory_is_blocked_and_reported(
    workshop: Workshop, read_only_dir: Path
) -> None:
    with pytest.raises(BuildError, match=f"tried to write to {read_only_dir}/x"):
        workshop.build(write_build_plan(workshop, f"touch {read_only_dir}/x"))
    with pytest.raises(BuildError, match=r"tried to write to .*/plan/x"):
        workshop.build(write_build_plan(workshop, 'touch "$plan_dir/x"'))


def test_system_directories_are_mounted_read_only(workshop: Workshop) -> None:
    step = "python3 -c 'import os; assert os.statvfs(\"/usr\").f_flag & os.ST_RDONLY'"
    workshop.build(write_build_plan(workshop, step))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root owns the devices")
def test_device_permissions_are_restored_after_a_build(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Programs may chmod a device that they use as an output file.

    A concurrent build may have done so just before this one starts.
    """
    plan_dir = write_build_plan(workshop, 'chmod 400 "$plan_dir/device"', "")
    # A regular file stands in for the device, so that a failure cannot damage this machine.
    device = plan_dir / "device"
    device.touch(mode=0o600)
    monkeypatch.setattr(devices, "EXPOSED_DEVICES", [os.path.relpath(device, "/dev")])
    workshop.build(plan_dir)
    assert device.stat().st_mode & 0o777 == 0o666


def test_network_access_is_blocked_and_reported(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(BuildError, match="tried to use the network"):
        workshop.build(write_build_plan(workshop, format_network_attempt()))
    assert "step build tried to use the network" in capsys.readouterr().err


def test_legacy_plan_is_retried_with_network_access(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """The retry starts in fresh directories. Later builds have network access from the start."""
    plan_dir = write_build_plan(
        workshop,
        f'echo x >>"$plan_dir/runs"; test ! -e y; touch y; {format_network_attempt()}',
        "",
    )
    workshop.build(plan_dir)
    assert "set network = true under [build]" in capsys.readouterr().err
    # Each attempt appends a line: two for the first build, and one for the second.
    assert (plan_dir / "runs").read_text() == "x\nx\n"
    workshop.build(plan_dir, release="20260102030406")
    assert (plan_dir / "runs").read_text() == "x\nx\nx\n"


@pytest.mark.parametrize("settings", ["network = false", ""])
def test_no_plan_may_write_to_the_host(
    workshop: Workshop, read_only_dir: Path, settings: str
) -> None:
    with pytest.raises(BuildError, match="tried to write to"):
        workshop.build(write_build_plan(workshop, f'touch "{read_only_dir}/new"', settings))
    assert not (read_only_dir / "new").exists()


@pytest.fixture
def host_dir(tmp_path: Path) -> Path:
    """Return a host directory that the sandbox hides."""
    path = tmp_path / "srv" / "tree"
    path.mkdir(parents=True)
    (path / "file").write_text("of the host\n")
    return path


@pytest.mark.parametrize(
    "step",
    [
        'cp -a {tree}/file "$out"',
        # This step's error message does not include the path.
        (
            "python3 -c \"import socket as s; s.socket(s.AF_UNIX).connect('{tree}/socket')\"; "
            'cp {tree}/file "$out"'
        ),
        '{tree}/tool "$out"',
    ],
)
def test_reading_host_files_needs_the_option_no_sandbox(
    workshop: Workshop, host_dir: Path, step: str
) -> None:
    (host_dir / "tool").write_text(f'#!/bin/sh\ncp {host_dir}/file "$1"\n')
    (host_dir / "tool").chmod(0o755)
    text = step.format(tree=host_dir)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(host_dir / "socket"))
        server.listen()
        with pytest.raises(BuildError):
            workshop.build(write_install_plan(workshop, text))
        plan_dir = write_install_plan(workshop, text, "")
        with pytest.raises(BuildError) as refusal:
            workshop.build(plan_dir)
        assert "--no-sandbox" in refusal.value.next
        built = workshop.build(plan_dir, sandbox=False)
    assert (workshop.install(built).path / "file").read_text() == "of the host\n"


def test_a_test_for_a_hidden_host_file_is_reported(
    workshop: Workshop, host_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    step = f'if [ -f {host_dir}/file ]; then echo host; else echo none; fi >"$out/file"'
    built = workshop.build(write_install_plan(workshop, step, ""))
    assert (workshop.install(built).path / "file").read_text() == "none\n"
    assert f"{host_dir}/file" in capsys.readouterr().err


@pytest.mark.parametrize(
    "failure", ['ls "$plan_dir"/*.whl', "echo 'mount: Operation not permitted'; false"]
)
def test_a_failure_without_a_host_path_is_not_repeated(workshop: Workshop, failure: str) -> None:
    plan_dir = write_build_plan(workshop, f'echo x >>"$plan_dir/runs"; {failure}', "")
    with pytest.raises(BuildError):
        workshop.build(plan_dir)
    assert (plan_dir / "runs").read_text() == "x\n"


@pytest.mark.parametrize("place", ["step", "top level"])
def test_plan_sh_that_needs_a_host_file_stays_in_the_sandbox(
    workshop: Workshop, host_dir: Path, place: str
) -> None:
    script = f"cat {host_dir}/file && touch {host_dir}/escaped"
    plan_sh = f"do_build() {{ {script}; }}" if place == "step" else f"do_build() {{ :; }}; {script}"
    plan_dir = workshop.plan(f"{SHELL_PLAN}{plan_sh}\n", file="plan.sh")
    with pytest.raises(BuildError if place == "step" else PlanError):
        workshop.build(plan_dir)
    assert not (host_dir / "escaped").exists()


def test_legacy_plan_may_connect_to_a_server_on_the_host(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """A retry is needed because an offline sandbox has its own loopback interface."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        workshop.build(
            write_build_plan(
                workshop,
                f"python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", {port}), 1)'",
                "",
            )
        )
    assert "Retrying the build with network access" in capsys.readouterr().err


def test_legacy_plan_cannot_read_signing_keys(workshop: Workshop) -> None:
    with pytest.raises(BuildError, match=r"tried to read .*/keys/\*"):
        workshop.build(write_build_plan(workshop, f"cat {workshop.keys.path}/*.key", ""))


def test_plan_sh_reads_host_files_without_the_sandbox(workshop: Workshop, host_dir: Path) -> None:
    """This includes the plan's top-level code and the archives that it unpacks."""
    subprocess.run(["tar", "-cf", host_dir / "x.tar", "-C", host_dir, "file"], check=True)
    plan_sh = f"{SHELL_PLAN}do_build() {{ :; }}\n"
    text = plan_sh.replace("pkg_version=1", f"pkg_version=$(wc -l <{host_dir}/file)")
    text = text.replace("echo small", f'cp {host_dir}/file "$pkg_prefix/copied"; echo small')
    with pytest.raises(PlanError):
        workshop.build(workshop.plan(text, file="plan.sh"))
    built = workshop.build(workshop.plan(text, file="plan.sh"), sandbox=False)
    assert (built.ident.version, (workshop.install(built).path / "copied").read_text()) == (
        "1",
        "of the host\n",
    )
    text = plan_sh.replace(
        "echo small",
        f'ln -s {host_dir}/x.tar "$HAB_CACHE_SRC_PATH/"; unpack_file x.tar; echo small',
    )
    plan_dir = workshop.plan(text, file="plan.sh")
    with pytest.raises(BuildError):
        workshop.build(plan_dir, release="20260102030406")
    workshop.build(plan_dir, release="20260102030406", sandbox=False)


def test_build_paths_user_and_hostname_are_reproducible(tmp_path: Path) -> None:
    """Compilers embed these values, so they must not depend on the root or the release."""
    logs = []
    for name in ("one", "another"):
        built = Workshop(tmp_path / name).build(
            write_build_plan(
                Workshop(tmp_path / name), 'echo "$PWD $HOME $TMPDIR"; id -un; hostname'
            )
        )
        assert built.logs is not None
        logs.append((built.logs / "01-build.log").read_text())
    assert logs == ["/build/src /build/home /build/tmp\nbuild\nbuild\n"] * 2


@pytest.mark.parametrize(
    ("build", "limit", "message"),
    [
        ("for _ in $(seq 100); do sleep 30 & done; wait", "pids = 40", "ran 40 processes at once"),
        ("head -c 40M /dev/zero >big; sleep 30", 'disk = "10 MiB"', "wrote more than 10 MiB"),
        ("yes | head -c 20M || true; sleep 30", 'output = "2 MiB"', "printed more than 2 MiB"),
        (
            "python3 -c 'x = b\"x\" * 90_000_000; import time; time.sleep(30)'",
            'memory = "50 MiB"',
            "used more than 50 MiB of memory",
        ),
        ("sleep 30", "time_s = 0.5", "ran for more than 0.5 s"),
    ],
)
def test_step_that_exceeds_a_limit_is_stopped_and_reported(
    workshop: Workshop, build: str, limit: str, message: str
) -> None:
    with pytest.raises(BuildError, match=message) as caught:
        workshop.build(
            write_build_plan(workshop, build, f"network = false\n[build.limits]\n{limit}")
        )
    assert f"{limit.split(maxsplit=1)[0]} under [build.limits]" in caught.value.next


def test_caches_are_kept_between_builds_and_not_packaged(workshop: Workshop) -> None:
    build = 'cat "$GOCACHE/x" work/x || true; echo kept | tee "$GOCACHE/x" >work/x'
    plan_dir = write_build_plan(workshop, build, 'network = false\ncache = ["go", "work"]')
    first, second = workshop.build(plan_dir), workshop.build(plan_dir, release="20260102030406")
    assert first.logs is not None
    assert second.logs is not None
    assert "kept" not in (first.logs / "01-build.log").read_text()
    assert (second.logs / "01-build.log").read_text() == "kept\nkept\n"
    assert not [path for path in workshop.install(second).path.rglob("*") if path.name == "x"]


def test_passed_variables_reach_the_steps_but_not_the_log(workshop: Workshop) -> None:
    certificate = workshop.base / "corp.pem"
    certificate.write_text("certified\n")
    environ = {
        **workshop.options.environ,
        "HAB_STUDIO_SECRET_WORD": "canary-1",
        "SSL_CERT_FILE": str(certificate),
        "OTHER": "canary-2",
    }
    plan_dir = write_build_plan(
        workshop,
        'cat "$SSL_CERT_FILE"; test "$WORD" = canary-1; env',
        'network = false\npass_env = ["SSL_CERT_FILE"]',
    )
    built = workshop.build(plan_dir, environ=environ)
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


def test_plan_sh_is_sandboxed_including_its_top_level_code(
    workshop: Workshop, read_only_dir: Path
) -> None:
    secret = workshop.base / "secret.tar"
    subprocess.run(["tar", "-cf", secret, "-C", workshop.base, "keys"], check=True)
    for name, text, message in (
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
        (
            "write",
            f"do_build() {{ touch {read_only_dir}/x; }}",
            f"tried to write to {read_only_dir}/x",
        ),
    ):
        with pytest.raises(SteadError, match=message):
            workshop.build(
                workshop.plan(
                    SHELL_PLAN + text, name=name, file="plan.sh", build_dot_toml="network = false"
                )
            )


def test_plan_sh_gets_network_access_unless_build_toml_disables_it(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    text = SHELL_PLAN + f"do_build() {{ {format_network_attempt()}; }}\n"
    workshop.build(workshop.plan(text, file="plan.sh"))
    assert "set network = true in build.toml next to plan.sh" in capsys.readouterr().err
    with pytest.raises(BuildError, match="tried to use the network"):
        workshop.build(
            workshop.plan(text, file="plan.sh", build_dot_toml="network = false"),
            release="20260102030406",
        )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root builds what belongs to others")
def test_root_can_build_in_another_users_private_directory(workshop: Workshop) -> None:
    """This happens when a user builds with sudo."""
    plan_dir = write_build_plan(workshop, 'test -f "$plan_dir/plan.toml"')
    os.chown(plan_dir, 65534, 65534)
    plan_dir.chmod(0o700)
    workshop.build(plan_dir)


def test_without_bubblewrap_a_build_warns_and_works(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    which = shutil.which
    monkeypatch.setattr(
        "builder.execution.sandbox.host.shutil.which",
        lambda name, **kwargs: None if name == "bwrap" else which(name, **kwargs),
    )
    workshop.build(
        write_build_plan(
            workshop,
            'echo x >>work/x; test "$PWD" != /build/src',
            'network = false\ncache = ["work"]',
        )
    )
    stderr = capsys.readouterr().err
    assert stderr.count("bubblewrap is not installed") == 1
    assert "install bubblewrap" in stderr


@pytest.mark.network
def test_a_deployment_obtains_bubblewrap(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch
) -> None:
    which = shutil.which
    monkeypatch.setattr(
        "builder.execution.sandbox.host.shutil.which",
        lambda name, **kwargs: None if name == "bwrap" else which(name, **kwargs),
    )
    plan_dir = write_build_plan(workshop, 'test "$PWD" = /build/src', "network = false")
    workshop.build(plan_dir, requires_sandbox=True)


@pytest.mark.parametrize("file", ["plan.toml", "plan.sh"])
def test_a_deployment_runs_no_code_without_user_namespaces(workshop: Workshop, file: str) -> None:
    (programs := workshop.base / "programs").mkdir()
    (programs / "bwrap").write_text("#!/bin/sh\necho 'no permission' >&2; exit 1\n")
    (programs / "bwrap").chmod(0o755)
    environ = {**workshop.options.environ, "PATH": f"{programs}:{os.defpath}"}
    trace = workshop.base / "trace"
    texts = {
        "plan.toml": f"[package]\nname = 'a'\nversion = '1'\n[steps]\nbuild = 'touch {trace}'\n",
        "plan.sh": f"pkg_name=a\npkg_version=1\ntouch {trace}\ndo_build() {{ :; }}\n"
        "do_install() { :; }\n",
    }
    plan_dir = workshop.plan(texts[file], file=file)
    with pytest.raises(SteadError) as refusal:
        workshop.build(plan_dir, environ=environ, requires_sandbox=True)
    assert refusal.value.error_code == ErrorCode.NO_SANDBOX
    assert not trace.exists()
    workshop.build(plan_dir, environ=environ, requires_sandbox=True, sandbox=False)
    assert trace.exists()


def test_a_studio_keeps_its_files_until_it_is_removed(workshop: Workshop) -> None:
    """A studio is an interactive build environment with the plan's sources, variables and steps."""
    plan_dir = workshop.plan(
        "[package]\nname = 'tiny'\nversion = '1'\n[[source]]\nfile = 'hello'\n[steps]\n"
        "build = 'cp hello built'\n",
        hello="hi",
    )
    assert (
        run(plan_dir, ["eval", 'step build; test "$name" = tiny'], workshop.options, Reporter())
        == 0
    )
    assert run(plan_dir, ["test", "-f", "built"], workshop.options, Reporter()) == 0
    # `clear` removes the studio, and returns whether there was one.
    assert clear(plan_dir, workshop.options)
    assert not clear(plan_dir, workshop.options)
    assert run(plan_dir, ["test", "-f", "built"], workshop.options, Reporter()) == 1
