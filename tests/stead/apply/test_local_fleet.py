"""A fleet on `localhost`, with real processes, from its first dry run to its deletion."""

import json
import os
import shlex
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from stead.clones import run_git
from steadlib.errors import EXIT_DIFFERS
from steadlib.linux import procfs
from tests.support.errors import assert_error
from tests.support.supervisor.real_supervisor import STEAD
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
FLEET = """\
[fleet]
name = "shop"

[hosts]
"deploy@production.invalid" = ["web"]

[service.api]
plan = "./api"
roles = ["web"]
update.min_healthy_time = "1s"

[environments.local]
hosts.localhost = ["web"]
"""
PLAN = """\
[package]
name = "api"
version = "1"

[service]
user = "root"
group = "root"
run = '''
echo "serving WORD"
exec sleep 100000
'''
"""
SHELL_PLAN = """\
pkg_name=api
pkg_version=1
pkg_svc_user=root
pkg_svc_group=root
pkg_svc_run="sleep 100000"
do_build() { :; }
do_install() { find "$SRC_PATH" -printf '%f ' > "$pkg_prefix/listing"; }
"""
# Debian's restic is too old, so Stead would download one. These services have no data to back up.
RESTIC = '#!/bin/sh\n[ "$1" = version ] && echo restic 0.17.0\n'


class LocalFleet:
    """A repository whose commands select the environment `local`, and have their own home."""

    def __init__(self, base):
        self.base, self.home, self.directory = base, base / "home", base / "shop"
        self.home.mkdir()
        (programs := base / "programs").mkdir()
        (programs / "restic").write_text(RESTIC)
        (programs / "restic").chmod(0o755)
        self.environ = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": str(self.home)}
        (self.directory / "api").mkdir(parents=True)
        (self.directory / "fleet.toml").write_text(FLEET)
        self.git("init")
        self.git("config", "user.name", "Ann")
        self.git("config", "user.email", "ann@example.org")

    def git(self, *arguments):
        result = run_git(self.directory, *arguments)
        assert result.ok, (arguments, result)
        return result.text.strip()

    def commit_word(self, word):
        (self.directory / "api/plan.toml").write_text(PLAN.replace("WORD", word))
        self.git("add", ".")
        self.git("commit", "-m", word)

    def run(self, *arguments, code=0):
        result = subprocess.run(
            [*STEAD, "--env", "local", *arguments],
            cwd=self.directory,
            env=self.environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert code in (result.returncode, None), f"{arguments}: {result.stdout}{result.stderr}"
        return result

    def query(self, *arguments, code=0):
        return json.loads(self.run(*arguments, "--json", code=code).stdout)

    def apply(self, *options, code=0):
        """Apply the file, and return the action of each step."""
        return [step["act"] for step in self.query("apply", *options, code=code)["steps"]]

    def read_instance(self):
        (row,) = self.query("svc", "status")
        return row["release"], row["pid"]

    def list_archives(self):
        return {path.name for path in self.base.rglob("*.hart")}

    def list_processes(self):
        """Return the processes that work in the test's directory."""

        def is_own(process):
            with suppress(OSError):
                return Path(f"/proc/{process.pid}/cwd").readlink().is_relative_to(self.base)
            return False

        return procfs.find_live_processes(is_own)


@pytest.fixture
def fleet(tmp_path):
    fleet = LocalFleet(tmp_path)
    yield fleet
    for pid in fleet.list_processes():
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def test_each_commit_runs_on_this_machine_and_a_purge_leaves_nothing(fleet):
    fleet.commit_word("first")
    assert "build" in fleet.apply("--dry-run", code=EXIT_DIFFERS)
    assert not (fleet.directory / ".stead").exists()
    assert not fleet.list_processes()

    assert "build" in fleet.apply()
    first, pid = fleet.read_instance()
    assert pid in fleet.list_processes()
    assert fleet.git("status", "--porcelain") == ""
    fleet.run("status")
    port = int((fleet.directory / ".stead/shop-local/depot.port").read_text())
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as other_user:
        other_user.request("GET", "/v1/depot/pkgs/shop")
        assert other_user.getresponse().status == 401

    assert fleet.apply() == []
    assert fleet.read_instance() == (first, pid)

    archives = fleet.list_archives()
    fleet.commit_word("second")
    assert "build" in fleet.apply("--dry-run", code=EXIT_DIFFERS)
    assert (fleet.list_archives(), fleet.read_instance()) == (archives, (first, pid))
    assert "build" in fleet.apply()
    second, _ = fleet.read_instance()
    assert second != first
    until("the new release logs", lambda: "serving second" in fleet.run("logs").stdout)

    archives = fleet.list_archives()
    fleet.git("revert", "--no-edit", "HEAD")
    assert "build" not in fleet.apply()
    assert fleet.read_instance()[0] == first

    revisions = fleet.query("releases")
    assert [row["releases"]["api"] for row in revisions] == [first, second, first]
    commits = fleet.git("rev-list", "HEAD").split()
    assert [row["commit"] for row in revisions] == commits

    fleet.run("rollback", str(revisions[1]["revision"]), "--yes")
    assert fleet.read_instance()[0] == second
    fleet.run("rollback", "--yes")
    assert fleet.read_instance()[0] == first
    assert fleet.list_archives() == archives

    # The run hook comes first, and no output is rewritten as a hint.
    result = fleet.run("run", "api", "sh", "-c", "echo stead why; exit 42", code=42)
    assert result.stdout.splitlines() == ["serving first", "stead why"]

    assert fleet.run("down", "--purge", code=None).returncode != 0  # It is not confirmed.
    assert fleet.read_instance()[0] == first
    fleet.run("down", "--yes")
    assert not fleet.list_processes()
    assert_error(fleet.run("status", "--json", code=None), "unavailable")
    assert "build" not in fleet.apply()
    until("the service runs again", lambda: fleet.read_instance()[1])

    fleet.run("down", "--purge", "--yes")
    assert not fleet.list_processes()
    assert not (fleet.directory / ".stead").exists()
    assert [path for path in fleet.home.rglob("*") if path.is_file()] == []


def test_down_lets_a_running_job_finish(fleet):
    fleet.commit_word("first")
    started, finished = (fleet.base / name for name in ("started", "finished"))
    script = f"test -e {finished} || {{ touch {started}; sleep 8; touch {finished}; }}"
    with (fleet.directory / "api/plan.toml").open("a") as plan:
        plan.write(f'[process.report]\nrun = "{script}"\nevery = "1h"\n')
    fleet.apply()
    with ThreadPoolExecutor() as pool:
        pool.submit(fleet.run, "svc", "run-once", "api", "--process", "report", code=None)
        until("the job starts", started.exists)
        fleet.run("down", "--yes")
    assert finished.exists()


def test_a_plan_that_is_edited_during_its_build_is_built_again(fleet):
    fleet.commit_word("first")
    plan, release = fleet.directory / "api/plan.toml", fleet.directory / "api/.continue"
    (fleet.directory / ".gitignore").write_text(".continue\n")
    wait = 'touch started; until ls -a "$plan_dir" | grep -q continue; do sleep 0.1; done'
    plan.write_text(f"{plan.read_text()}[steps]\ninstall = '{wait}'\n")
    with ThreadPoolExecutor() as pool:
        applied = pool.submit(fleet.apply)
        until("the build starts", lambda: any(fleet.base.rglob("started")), within_s=120)
        plan.write_text(plan.read_text().replace("first", "second"))
        release.touch()
        applied.result()
    until("the edited release logs", lambda: "serving second" in fleet.run("logs").stdout)
    assert fleet.apply() == []


def test_a_build_cannot_read_the_keys_and_deleted_state_leaves_no_process(fleet):
    (fleet.directory / "fleet.toml").write_text(
        FLEET.replace("./api", ".") + '[config."api.default"]\nword = "use stead why"\n'
    )
    (fleet.directory / "default.toml").write_text('word = ""\n')
    (fleet.directory / "plan.sh").write_text(SHELL_PLAN)
    (step,) = (item for item in fleet.query("apply")["steps"] if item["act"] == "configure")
    assert step["changes"][0]["after"] == "use stead why"
    (listing, *_) = fleet.directory.glob(".stead/**/pkgs/shop/api/*/*/listing")
    assert "plan.sh" in listing.read_text()
    assert ".key" not in listing.read_text()

    shutil.rmtree(fleet.directory / ".stead")
    fleet.run("down", "--yes")
    assert not fleet.list_processes()


def test_a_build_leaves_the_sandbox_only_on_request(fleet):
    outside = fleet.base / "outside"
    outside.write_text("")
    fleet.commit_word("first")
    plan = fleet.directory / "api/plan.toml"
    plan.write_text(f"{plan.read_text()}[steps]\ninstall = 'cat {outside}; echo x >{outside}'\n")
    assert_error(fleet.run("apply", "--json", code=None), "build")
    assert outside.read_text() == ""
    assert "build" in fleet.apply("--no-sandbox")
    assert outside.read_text() == "x\n"


def test_the_advice_of_a_fleet_that_is_not_running_starts_it(fleet):
    fleet.commit_word("first")
    advice = json.loads(fleet.run("status", "--json", code=None).stderr)["next"]
    program, *arguments = shlex.split(advice)
    assert program == "stead"
    assert subprocess.call([*STEAD, *arguments], cwd=fleet.directory, env=fleet.environ) == 0
    fleet.run("status")
