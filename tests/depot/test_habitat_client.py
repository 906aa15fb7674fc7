"""Compatibility tests that run Chef Habitat's `hab` client against a local Stead depot."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.depot.artifacts import KEY, RELEASE, artifact, ident
from tests.support.depot.process import create_depot_token, run_depot_process

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),  # a debug build of the client takes seconds to start
    pytest.mark.skipif(shutil.which("hab") is None, reason="Habitat's client is not on PATH"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root has a network of its own for tests"),
]
WEB, NEW, LIB = (f"acme/{name}/{RELEASE}" for name in ("web/1.0", "web/1.10", "lib/1.0"))


@dataclass(frozen=True, slots=True)
class Client:
    """A runner for `hab` that uses isolated directories and records each command's output."""

    base: Path
    url: str
    token: str
    outputs: list[str] = field(default_factory=list)

    def run(self, *args: str, **environ: str) -> int:
        base_env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.base),
            "FS_ROOT": str(self.base / "root"),
            "NO_COLOR": "1",
            "HAB_LICENSE": "accept-no-persist",
            "HAB_NONINTERACTIVE": "true",
            "HAB_BLDR_URL": self.url,
            "HAB_AUTH_TOKEN": self.token,
            "HAB_CACHE_KEY_PATH": str(self.base / "keys"),
        }
        result = subprocess.run(
            ["hab", *args],
            cwd=self.base,
            env=base_env | environ,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        self.outputs.append(result.stdout + result.stderr)
        return result.returncode


# Columns: user, `hab` command, expected exit code, and a regular expression for the output. Bob
# starts with an account but is not a member of the origin.
TEAM_STEPS = f"""
alice | origin create acme                                   | 0 | Created origin acme
alice | pkg upload {{web}}                                     | 0 | Uploaded {LIB}[^*]+Uploaded {WEB}
alice | pkg upload {{web}}                                     | 0 | Using existing {WEB}
alice | bldr channel create -o acme rc                       | 0 | Created channel rc
alice | bldr channel create -o acme rc                       | 1 | 409 Conflict. channel rc of acme: already exists
alice | bldr channel destroy -o acme gone                    | 1 | channel gone of acme: does not exist
alice | bldr channel destroy -o acme stable                  | 1 | channel stable: is a built-in channel
alice | bldr channel promote rc rc -o acme                   | 1 | cannot be the target of a bulk promotion
alice | pkg promote acme/none/1/{RELEASE} stable      | 1 | acme/none/1/{RELEASE} for x86_64-linux: is not published
alice | pkg demote {WEB} stable           | 1 | is not in channel stable
bob   | pkg promote {WEB} rc              | 1 | bob is not a maintainer of origin acme[^*]+stead origin invite acme bob --role maintainer
bob   | pkg upload {{new}}                                     | 1 | bob is not a member of origin acme[^*]+--role member
bob   | pkg delete {WEB}                  | 1 | bob is not a member of origin acme
alice | origin invitations send acme nobody                  | 1 | account nobody: does not exist[^*]+stead depot password NAME
alice | origin invitations send acme bob                     | 0 | Sent the invitation
alice | origin invitations pending acme                      | 0 | 1 +bob
bob   | origin invitations list                              | 0 | 1 +acme +bob
bob   | origin invitations accept acme 1                     | 0 | Accepted the invitation
bob   | origin invitations accept acme 1                     | 1 | invitation 1 to origin acme: does not exist
alice | origin rbac show bob --origin acme                   | 0 | readonly_member
alice | origin rbac set bob maintainer --origin acme -n      | 0 | Updated the member role
alice | origin rbac set alice member --origin acme -n        | 1 | 403 Forbidden
bob   | pkg promote {WEB} rc              | 0 | Promoted
alice | origin delete acme                                   | 1 | There are 2 members remaining in origin acme
alice | origin transfer acme bob                             | 0 | Transferred ownership
alice | origin depart acme                                   | 0 | Departed membership
bob   | pkg install acme/web --channel rc                    | 0 | Install of {WEB} complete with 2 new packages
bob   | pkg dependencies acme/web                            | 0 | {LIB}
bob   | pkg delete {LIB}                  | 1 | needed by acme/web
bob   | pkg delete {WEB}                  | 0 | Deleted
bob   | pkg search nothing                                   | 0 | No packages found
bob   | origin create empty                                  | 0 | Created
bob   | origin delete empty                                  | 0 | Deleted
"""  # noqa: E501


def write_build_output(base: Path) -> list[str]:
    """Write keys and artifacts, and return the paths of lib 1.0, web 1.0 and web 1.10."""
    for name in ("root", "keys", "artifacts", "elsewhere", "bulk/keys"):
        (base / name).mkdir(parents=True)
    (base / f"keys/{KEY.key}.pub").write_text(KEY.public.text())
    (base / f"keys/{KEY.key}.sig.key").write_text(KEY.text())
    lib = artifact(base / "w", ident("lib"))
    files = []
    for package in (
        lib,
        *(
            artifact(base / "w", ident("web", version), deps=(lib.ident,), tdeps=(lib.ident,))
            for version in ("1.0", "1.10")
        ),
    ):
        files.append(f"artifacts/{package.ident.archive_name(package.target)}")
        (base / files[-1]).write_bytes(package.data)
    shutil.copytree(base / "artifacts", base / "bulk/artifacts")
    shutil.copy(base / f"keys/{KEY.key}.pub", base / "bulk/keys")
    return files


def test_common_hab_commands_work(tmp_path: Path) -> None:
    """`hab` installs from the channel `base` by default, which must work without creating it."""
    _, web, new = write_build_output(tmp_path)
    data = tmp_path / "depot"
    with run_depot_process(data) as server:
        hab = Client(tmp_path, server.url, create_depot_token(data))
        other_key_cache = {"HAB_CACHE_KEY_PATH": str(tmp_path / "elsewhere")}
        for command in (
            "origin create acme",
            "origin key upload acme --secret",
            f"pkg upload {web}",
            f"pkg upload {new} --channel stable",
            f"pkg promote {LIB} stable",
            "pkg install acme/web",
            f"pkg channels {WEB}",
            "pkg search web",
            f"pkg demote {NEW} stable",
            f"pkg delete {NEW}",
            "bldr channel create -o acme rc",
            "bldr channel list acme",
            f"pkg promote {WEB} rc",
            "bldr channel promote rc stable -o acme",
            "bldr channel demote rc stable -o acme",
            "bldr channel destroy -o acme rc",
            "pkg download acme/web --channel unstable --download-directory got",
            "pkg bulkupload --channel rc bulk",
            "origin info acme",
        ):
            assert hab.run(*command.split()) == 0, hab.outputs[-1]
        for command in (
            "origin key download acme",
            "origin key download acme --secret",
            "origin key download acme --encryption",
        ):
            assert hab.run(*command.split(), **other_key_cache) == 0, hab.outputs[-1]
        assert (tmp_path / f"elsewhere/{KEY.key}.sig.key").read_text() == KEY.text()
        assert hab.run("pkg", "promote", LIB, "stable") == 0
        assert hab.run("pkg", "delete", LIB) == 1
        assert re.search(
            r"\[422 [\w ]+\] Deleting package in stable channel not allowed", hab.outputs[-1]
        )
        assert server.stop() == 0


def test_team_workflow_has_the_expected_exit_codes_and_messages(tmp_path: Path) -> None:
    _, web, new = write_build_output(tmp_path)
    data = tmp_path / "depot"
    with run_depot_process(data) as server:
        team = {
            name: Client(tmp_path, server.url, create_depot_token(data, account=name))
            for name in ("alice", "bob")
        }
        failures = []
        for line in TEAM_STEPS.strip().splitlines():
            name, command, code, pattern = (part.strip() for part in line.split("|"))
            exit_code = team[name].run(*command.format(web=web, new=new).split())
            if exit_code != int(code) or not re.search(pattern, team[name].outputs[-1]):
                failures.append(
                    f"{name}: hab {command}: exit {exit_code}\n{team[name].outputs[-1]}"
                )
        assert not failures, "\n".join(failures)
        assert server.stop() == 0


def test_package_with_a_missing_dependency_is_not_uploaded(tmp_path: Path) -> None:
    lib, web, _ = write_build_output(tmp_path)
    (tmp_path / lib).unlink()
    data = tmp_path / "depot"
    with run_depot_process(data) as server:
        hab = Client(tmp_path, server.url, create_depot_token(data))
        assert hab.run("origin", "create", "acme") == 0
        assert hab.run("pkg", "upload", web) == 1
        assert LIB in hab.outputs[-1]
        assert server.stop() == 0
