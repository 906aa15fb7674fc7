"""Upgrade a running supervisor from the previous release and back, without service restarts."""

from __future__ import annotations

import inspect
import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support.build_cache import build_once
from tests.support.ports import free_port
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.releases import PREVIOUS, RELEASES, STEAD
from tests.support.supervisor.real_depot import KEY
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

TOML_PLAN = (
    '[package]\nname = "NAME"\nversion = "1"\norigin = "t"\n[service]\nuser = "root"\n'
    'group = "root"\n'
)
BASH_PLAN = (
    "pkg_name=NAME\npkg_origin=t\npkg_version=1\npkg_svc_user=root\npkg_svc_group=root\n"
    "do_build() { :; }\ndo_install() { :; }\n"
)
RUN_HOOK = '#!/bin/sh\necho {{sh pkg.path}} {{sh cfg.word}} "{{sh cfg.plain}}"\nexec sleep 100000\n'
FILES_WITH_BIND = {
    "hooks/run": RUN_HOOK.replace(
        "exec", "echo {{sh bind.source.first.cfg.word}} {{sh bind.source.first.sys.ip}}\nexec"
    )
}
PLANS = {
    "toml": {"plan.toml": TOML_PLAN},
    "bash": {"plan.sh": BASH_PLAN},
    "bound-toml": {"plan.toml": f'{TOML_PLAN}[binds]\nsource = ["word"]\n', **FILES_WITH_BIND},
    "bound-bash": {"plan.sh": f"{BASH_PLAN}pkg_binds=([source]=word)\n", **FILES_WITH_BIND},
}
FILES = {
    "default.toml": 'word = "two words"\nplain = "word"\n',
    "hooks/run": RUN_HOOK,
    "config/words.sh": "WORDS={{sh cfg.word}}\nPLAIN={{sh cfg.plain}}\n",
    "config/all.json": "{{toJson this}}\n",
}


def stead(python: str, *arguments: str, cwd: Path, **env: str) -> str:
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    command = [python, *STEAD, *arguments]
    result = subprocess.run(
        command,
        env=inherited | env,
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert result.returncode == 0, f"{' '.join(arguments)}\n{result.stdout}\n{result.stderr}"
    return result.stdout


@contextmanager
def running(python: str, *arguments: str) -> Iterator[None]:
    """Run a command in the background, and kill it when the block exits."""
    with subprocess.Popen(
        [python, *STEAD, *arguments], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as command:
        try:
            yield
        finally:
            command.kill()


@pytest.fixture(scope="module")
def pythons(tmp_path_factory: pytest.TempPathFactory) -> Installations:
    return Installations(tmp_path_factory.mktemp("code"))


def build_packages(version: str, pythons: Mapping[str, str], work: Path, destination: Path) -> None:
    """Build every plan with one version of Stead, and copy the packages to `destination`."""
    root = Root(work / "root")
    KeyCache(root.keys).store_pair(KEY)
    env = {"STEAD_ROOT": str(root.path), "HOME": str(work)}
    for kind, plan in PLANS.items():
        name = f"{kind}-{version}"
        for path, text in {**FILES, **plan}.items():
            file = work / name / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text.replace("NAME", name))
        stead(pythons[version], "pkg", "build", name, cwd=work, **env)
    for artifact in root.artifacts.glob("*.hart"):
        shutil.copy(artifact, destination)


def get_released_packages(release: str, pythons: Mapping[str, str], work: Path) -> list[Path]:
    """Return the packages that a release builds. They are cached, since a release never changes."""
    inputs = [release, repr((PLANS, FILES)), KEY.public.text(), inspect.getsource(build_packages)]
    build = partial(build_packages, release, pythons, work)
    return sorted(build_once("released-packages", lambda: inputs, build).iterdir())


@pytest.fixture(scope="module")
def current_packages(
    pythons: Mapping[str, str], tmp_path_factory: pytest.TempPathFactory
) -> list[Path]:
    destination = tmp_path_factory.mktemp("packages")
    build_packages(CURRENT, pythons, tmp_path_factory.mktemp("build"), destination)
    return sorted(destination.iterdir())


@pytest.mark.parametrize(
    ("release", "built_by"),
    [
        pytest.param(PREVIOUS, RELEASES, id="all-packages"),
        # `make test` runs this case, which omits the packages of the other releases.
        pytest.param(PREVIOUS, [PREVIOUS], id="newest-only"),
    ],
)
def test_upgrade_and_downgrade_restart_no_service(
    release: str,
    built_by: list[str],
    pythons: Mapping[str, str],
    current_packages: list[Path],
    tmp_path: Path,
) -> None:
    """This holds regardless of which version built or started the service.

    It includes services with binds or a changed configuration, and running one-off jobs.
    """
    root = Root(tmp_path / "root")
    KeyCache(root.keys).store(KEY.public)
    artifacts = list(current_packages)
    for version in built_by:
        artifacts += get_released_packages(version, pythons, tmp_path / version)
    stead(
        pythons[release],
        "pkg",
        "install",
        *map(str, artifacts),
        f"--root={root.path}",
        cwd=tmp_path,
    )
    names = [f"{kind}-{version}" for version in (*built_by, CURRENT) for kind in PLANS]

    def switch_to(version: str) -> None:
        python = pythons[version]
        change = json.loads(
            stead(
                python,
                "sup",
                "upgrade",
                "--json",
                f"--root={root.path}",
                f"--python={python}",
                cwd=tmp_path,
            )
        )
        # The holder (the services' parent process) is the same, and no service has exited. The two
        # additional services are `canary` and `source`.
        assert (change["holder_pid"], change["services"], change["ended"]) == (
            holder_pid,
            len(pids) + 2,
            [],
        )

    def collect_pids() -> dict[str, int]:
        """Return the services' PIDs once the supervisor is processing changes.

        The restart of a reconfigured canary service shows that it has reached this point.
        """
        before = host.service_status("canary")["pid"]
        host.apply("canary.default", next(config_versions), f'word = "{before}"\n')
        host.until_restarted("canary", before)
        return {
            name: host.until_state(name, "running" if name.startswith("job") else "ready")["pid"]
            for name in pids
        }

    config_versions = itertools.count(1)
    install_package(root, "t/canary/1.0/20260101000000")
    install_package(root, "t/source/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    options = (
        "--own-user",
        "--no-mdns",
        "--http-disable",
        f"--listen-gossip=127.0.0.1:{free_port()}",
    )
    with (
        run_supervisor(root, *options, stead=(pythons[release], *STEAD)) as host,
        ExitStack() as stack,
    ):
        holder_pid = host.send_command("sup status")["holder_pid"]
        host.load("t/canary")
        host.load("t/source")
        pids = {}
        for name in names:
            if name.startswith("bound"):
                host.apply(f"{name}.default", 1, 'word = "it\'s another"\n')
                pids[name] = host.load(f"t/{name}", binds=["source:source.default"])["pid"]
            else:
                pids[name] = host.load(f"t/{name}")["pid"]
                job = f"job-{name}"
                stack.enter_context(
                    running(
                        pythons[release],
                        "svc",
                        "run-once",
                        f"t/{name}",
                        f"--name={job}",
                        f"--root={root.path}",
                    )
                )
                pids[job] = host.until_listed(job, "running")["pid"]
        switch_to(CURRENT)
        assert collect_pids() == pids
        # Restart every third service, so that both versions have started some of them.
        for name in names[::3]:
            host.send_command("restart", name=name)
            pids[name] = host.until_restarted(name, pids[name])["pid"]
        for version in (release, CURRENT):
            switch_to(version)
            assert collect_pids() == pids


@pytest.mark.parametrize(("client", "server"), [(CURRENT, PREVIOUS), (PREVIOUS, CURRENT)])
def test_the_service_commands_work_with_a_supervisor_of_another_version(
    client: str, server: str, pythons: Mapping[str, str], tmp_path: Path
) -> None:
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1.0/20260101000000")
    install_package(root, "t/job/1.0/20260101000000", files={"hooks/run": "#!/bin/sh\necho done\n"})

    def run(line: str) -> str:
        return stead(pythons[client], *line.split(), cwd=tmp_path, STEAD_ROOT=str(root.path))

    options = (
        "--own-user",
        "--no-mdns",
        "--http-disable",
        f"--listen-gossip=127.0.0.1:{free_port()}",
    )
    with run_supervisor(root, *options, stead=(pythons[server], *STEAD)):
        assert json.loads(run("svc load t/web --shutdown-timeout 2 --canary 1 --wait 60 --json"))[
            "ready"
        ]
        run("svc load t/job --every 1h")
        assert json.loads(run("svc run-once job --json"))["outcome"] == "ok"
        assert [line.split("\t")[0] for line in run("svc status").splitlines()] == ["job", "web"]
        assert json.loads(run("sup status --json"))["services"] == 2
        assert sorted(json.loads(run("verify --json"))["services"]) == ["job", "web"]
        (tmp_path / "host.toml").write_text(run("export"))
        assert json.loads(run("svc unload web --json"))["state"] == "down"
        assert [
            step["act"] for step in json.loads(run("apply host.toml --wait 60 --json"))["steps"]
        ] == ["load"]
        assert json.loads(run("svc stop web --json"))["state"] == "down"
