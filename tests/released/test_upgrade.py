"""A running supervisor of a release switches to this version and back, and no service notices."""

from __future__ import annotations

import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.released.releases import RELEASES, STEAD, code_of, python_for
from tests.support.supervisor.real_supervisor import lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PRESENT = "present"
TOML = (
    '[package]\nname = "NAME"\nversion = "1"\norigin = "t"\n[service]\nuser = "root"\n'
    'group = "root"\n'
)
BASH = (
    "pkg_name=NAME\npkg_origin=t\npkg_version=1\npkg_svc_user=root\npkg_svc_group=root\n"
    "do_build() { :; }\ndo_install() { :; }\n"
)
RUN = '#!/bin/sh\necho {{sh pkg.path}} {{sh cfg.word}} "{{sh cfg.plain}}"\nexec sleep 100000\n'
BOUND = {
    "hooks/run": RUN.replace(
        "exec", "echo {{sh bind.source.first.cfg.word}} {{sh bind.source.first.sys.ip}}\nexec"
    )
}
PLANS = {
    "toml": {"plan.toml": TOML},
    "bash": {"plan.sh": BASH},
    "bound-toml": {"plan.toml": f'{TOML}[binds]\nsource = ["word"]\n', **BOUND},
    "bound-bash": {"plan.sh": f"{BASH}pkg_binds=([source]=word)\n", **BOUND},
}
FILES = {
    "default.toml": 'word = "two words"\nplain = "word"\n',
    "hooks/run": RUN,
    "config/words.sh": "WORDS={{sh cfg.word}}\nPLAIN={{sh cfg.plain}}\n",
    "config/all.json": "{{toJson this}}\n",
}


def stead(program: str, *arguments: str, cwd: Path, **env: str) -> str:
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    command = [program, *STEAD, *arguments]
    done = subprocess.run(
        command, env=kept | env, cwd=cwd, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, f"{' '.join(arguments)}\n{done.stdout}\n{done.stderr}"
    return done.stdout


@contextmanager
def running(program: str, *arguments: str) -> Iterator[None]:
    """A command that waits, ended afterwards."""
    with subprocess.Popen(
        [program, *STEAD, *arguments], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as command:
        try:
            yield
        finally:
            command.kill()


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The Python of each release, and of this version."""
    folder = tmp_path_factory.mktemp("code")
    found = {
        release: python_for(code_of(release, folder), folder / f"python-{release}")
        for release in RELEASES
    }
    return found | {PRESENT: python_for(PROJECT, folder / "python")}


@pytest.fixture(scope="module")
def built(programs: Mapping[str, str], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A root with the packages that each builder makes of a plan.toml and a plan.sh."""
    work = tmp_path_factory.mktemp("built")
    env = {"STEAD_ROOT": str(work / "root"), "HOME": str(work)}
    stead(programs[PRESENT], "origin", "key", "generate", "t", cwd=work, **env)
    for version, program in programs.items():
        for kind, plan in PLANS.items():
            name = f"{kind}-{version}"
            for path, text in {**FILES, **plan}.items():
                file = work / name / path
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(text.replace("NAME", name))
            stead(program, "pkg", "build", name, cwd=work, **env)
    return work / "root"


@pytest.mark.parametrize("release", RELEASES)
def test_no_service_restarts_on_the_way_to_this_version_and_back(
    release: str, programs: Mapping[str, str], built: Path, tmp_path: Path
) -> None:
    """Whichever builder has made its package, also with a bind and a changed configuration, also a
    job that runs once, and also if this version has started it meanwhile.
    """
    root = Root(tmp_path / "root")
    shutil.copytree(built / "cache/keys", root.path / "cache/keys")
    artifacts = sorted((built / "cache/artifacts").glob("*.hart"))
    stead(
        programs[release],
        "pkg",
        "install",
        *map(str, artifacts),
        f"--root={root.path}",
        cwd=tmp_path,
    )
    names = [f"{kind}-{version}" for version in programs for kind in PLANS]

    def switch_to(version: str) -> None:
        program = programs[version]
        change = json.loads(
            stead(
                program,
                "sup",
                "upgrade",
                "--json",
                f"--root={root.path}",
                f"--python={program}",
                cwd=tmp_path,
            )
        )
        assert (change["holder_pid"], change["services"], change["ended"]) == (
            holder,
            len(pids) + 2,
            [],
        )

    def undisturbed() -> dict[str, int]:
        """The processes, once the supervisor acts on changes: a change of another service has
        restarted that one.
        """
        before = host.row("canary")["pid"]
        host.apply("canary.default", next(versions), f'word = "{before}"\n')
        host.until_again("canary", before)
        return {
            name: host.until_state(name, "running" if name.startswith("job") else "ready")["pid"]
            for name in pids
        }

    versions = itertools.count(1)
    lay_package(root, "t/canary/1.0/20260101000000")
    lay_package(root, "t/source/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    options = (
        "--own-user",
        "--no-mdns",
        "--http-disable",
        f"--listen-gossip=127.0.0.1:{free_port()}",
    )
    with (
        supervised(root, *options, stead=(programs[release], *STEAD)) as host,
        ExitStack() as stack,
    ):
        holder = host.ask("sup status")["holder_pid"]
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
                        programs[release],
                        "svc",
                        "run-once",
                        f"t/{name}",
                        f"--name={job}",
                        f"--root={root.path}",
                    )
                )
                pids[job] = host.until_listed(job, "running")["pid"]
        switch_to(PRESENT)
        assert undisturbed() == pids
        for name in names[::3]:
            host.ask("restart", name=name)
            pids[name] = host.until_again(name, pids[name])["pid"]
        for version in (release, PRESENT):
            switch_to(version)
            assert undisturbed() == pids


@pytest.mark.parametrize(
    ("client", "server"),
    [*((PRESENT, release) for release in RELEASES), ("ef783e63", PRESENT), ("89ebd8b4", PRESENT)],
)
def test_the_service_commands_work_with_a_supervisor_of_another_version(
    client: str, server: str, programs: Mapping[str, str], tmp_path: Path
) -> None:
    root = Root(tmp_path / "root")
    lay_package(root, "t/web/1.0/20260101000000")
    lay_package(root, "t/job/1.0/20260101000000", files={"hooks/run": "#!/bin/sh\necho done\n"})

    def run(line: str) -> str:
        return stead(programs[client], *line.split(), cwd=tmp_path, STEAD_ROOT=str(root.path))

    options = (
        "--own-user",
        "--no-mdns",
        "--http-disable",
        f"--listen-gossip=127.0.0.1:{free_port()}",
    )
    with supervised(root, *options, stead=(programs[server], *STEAD)):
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
