"""Check the in-memory recovery model against real hosts.

A generated sequence of backups, outages and restores must have the same results on both.
tests/supervisor/backups/test_recovery_sequences.py runs a thousand sequences on the model alone.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from tests.support.lab.backup_damage import CORRUPT_PACK, LARGEST_PACK
from tests.support.lab.databases import (
    AFTER_COMMIT,
    BEFORE_COMMIT,
    UPLOADS_DIR,
    await_idle,
    create_stateful_project,
)
from tests.support.lab.deployments import DOMAIN, kill_command
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.lab.notes import write_note
from tests.support.projects.recovery_model import HOSTS, RecoveryModel, Step, generate_steps
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
# A restore is killed at one of these messages, before or after it commits.
KILL_MESSAGES = {
    "before": BEFORE_COMMIT,
    "after": AFTER_COMMIT,
}


class Replay:
    """A runner of model steps on real hosts. `model` is in the state before the step."""

    def __init__(self, ann: Laptop, lab: Lab, model: RecoveryModel) -> None:
        self.ann, self.lab, self.model = ann, lab, model
        self.logins = dict(zip(HOSTS, lab.boot(len(HOSTS)), strict=True))
        self.copy = ann.home / "backups"

    def run(self, *args: str, interruption: str = "") -> bool:
        """Run `stead`, optionally kill it at a given stage, and return whether it succeeded."""
        print("$ stead", *args, flush=True)
        process = self.ann.start(*args)
        for line in process.stdout:
            print(line, end="", flush=True)
            if interruption and KILL_MESSAGES[interruption] in line:
                time.sleep(0.02)  # After a commit, the command first saves stead.toml.
                break
        else:
            process.wait()
        kill_command(process)
        if interruption:
            running = [self.logins[name] for name in HOSTS if self.model.hosts[name].is_on]
            await_idle(self.lab, running)
        return process.returncode == 0

    def apply(self, step: Step) -> bool:
        """Run a step, and return whether it succeeded. `listed` is the host in stead.toml."""
        assert not step.names_backup, "the model's backup IDs do not exist on real hosts"
        listed = self.model.hosts[self.model.listed]
        login = self.logins[listed.name]
        match step.action:
            case "backup" | "up":
                return self.run(step.action, *(["--yes"] if step.action == "up" else []))
            case "test":
                return self.run("backup", "--test")
            case "copy":
                return self.run("backup", f"--copy-to={self.copy}")
            case "move":
                return self.run("backup") and self.apply(Step("restore", step.host))
            case "restore":
                options = [f"--host={self.logins[step.host]}"] if step.host else []
                options += [f"--from={self.copy}"] if step.from_copy else []
                return self.run("restore", "--yes", *options, interruption=step.interruption)
            case "write" if listed.name in self.model.list_served():
                write_note(self.lab, login, f"write-{self.model.write_count + 1}")
            case "lose" if listed.is_on:
                self.lab.power_off(login)
            case "switch_on" if not self.model.hosts[step.host].is_on:
                self.lab.power_on(self.logins[step.host])
                self.lab.run(self.logins[step.host], "stead sup status --wait 90")
            case "corrupt" | "delete_pack" if listed.is_on and self.has_intact_backups():
                script = CORRUPT_PACK if step.action == "corrupt" else f"rm {LARGEST_PACK}"
                self.lab.run_checked(login, script)
            case "new_laptop":
                shutil.rmtree(Path(self.ann.env["XDG_STATE_HOME"], "stead/hosts"), True)
        return True

    def has_intact_backups(self) -> bool:
        repository = self.model.hosts[self.model.listed].repository
        return bool(repository and repository.snapshots and not repository.damage)

    def read_served(self) -> dict[str, str]:
        return {
            name: self.lab.get(login, DOMAIN, secure=False).removesuffix(" fine")
            for name, login in self.logins.items()
            if self.model.hosts[name].is_on
            and self.lab.run(login, "test -e /hab/sup/default/specs/greeter.spec").returncode == 0
        }

    def matches_model(self) -> bool:
        return self.read_served() == self.model.list_served()


# This seed loses the host, kills a restore on another host, resumes it, and moves the data back.
@pytest.mark.parametrize("seed", [2517])
def test_real_hosts_agree_with_the_model(ann: Laptop, lab: Lab, seed: int) -> None:
    replay = Replay(ann, lab, RecoveryModel())
    create_stateful_project(ann)
    ann.stead("up", f"--host={replay.logins['a']}")
    lab.run_checked(replay.logins["a"], f"head -c 2000000 /dev/urandom > {UPLOADS_DIR}/photo")
    for step in generate_steps(seed, 10):
        assert replay.apply(step) == replay.model.apply(step), step
        until(f"the hosts serve the model's data after {step}", replay.matches_model, interval_s=1)
