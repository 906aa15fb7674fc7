"""Model-based test of the deployment history.

Two users run a list of commands. After each one, the hosts must serve the code version and the
value of the variable MOOD that a simple model predicts.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import re
from dataclasses import dataclass, replace

import pytest

from tests.support.lab.databases import create_stateful_project
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
OK = 0
# Each step is a user and a command. "rollback 2" returns to the second entry of the history.
STEPS = (
    "ann rollback",  # There is no earlier state.
    "ann rollback 1",  # This is the current state.
    "ann set",
    "ann rollback",
    "bob rollback",  # A rollback is not undone by another one.
    "bob up",
    "ann up",  # Ann lacks Bob's commit.
    "ann pull",
    "ann rollback 2",  # Both the code and the variable change.
    "ann down",
    "bob set",
    "bob rollback",  # The application is not running.
    "ann restore",
    "ann rollback 4",  # This entry is older than the restore.
    "ann up",
    "bob rollback",
)


@dataclass(frozen=True)
class State:
    """An entry of the history. `code` and `mood` are the numbers of the steps that set them."""

    by: str = "ann"
    command: str = "up"
    code: int = 0
    mood: int = 0
    generation: int = 0


class Model:
    """The project as the manual describes it. Each command returns its exit code."""

    def __init__(self):
        self.states = [State()]
        self.deployed = [0]
        self.commits = {"ann": {0}, "bob": {0}}
        self.is_running = True

    def append(self, by, command, **changes):
        self.states.append(replace(self.states[-1], by=by, command=command, **changes))
        return OK

    def deploy(self, by, command, code, **changes):
        self.commits[by].add(code)
        current = self.states[-1].code if self.is_running else self.deployed[-1]
        # A checkout that lacks the deployed commit is refused.
        if current not in self.commits[by]:
            return Exit.CONFLICT
        self.is_running = True
        self.deployed.append(code)
        return self.append(by, command, code=code, **changes)

    def roll_back(self, by, number=None):
        head = self.states[-1]
        if not self.is_running:
            return Exit.NOT_FOUND
        if number is None and (len(self.states) == 1 or head.command == "rollback"):
            return Exit.CONFLICT
        target = self.states[-2 if number is None else number - 1]
        # Each restore starts a new generation, and a rollback cannot cross a restore.
        if target.generation != head.generation:
            return Exit.CONFLICT
        if (target.code, target.mood) == (head.code, head.mood):
            return OK
        return self.append(by, "rollback", code=target.code, mood=target.mood)


def commit_code(laptop, code):
    old = re.search(r"code-\d+", (laptop.folder / "server.pl").read_text())[0]
    laptop.commit("server.pl", old, f"code-{code}")


def run_step(model, laptops, step, text):
    """Run an entry of STEPS, and expect the model's exit code. `step` is the entry's number."""
    name, command, *arguments = text.split()
    laptop = laptops[name]
    match command:
        case "pull":
            (other,) = laptops.keys() - {name}
            laptop.git("pull", "--no-rebase", "--no-edit", "-Xtheirs", laptops[other].folder)
            model.commits[name] |= model.commits[other]
        case "up":
            commit_code(laptop, step)
            laptop.stead("up", code=model.deploy(name, "up", step))
        case "restore":
            commit_code(laptop, step)
            code = model.deploy(name, "restore", step, mood=0, generation=step)
            laptop.stead("restore", "--yes", code=code)
        case "set":
            laptop.stead("set", f"MOOD=mood-{step}", code=model.append(name, "set", mood=step))
        case "rollback":
            laptop.stead("rollback", *arguments, code=model.roll_back(name, *map(int, arguments)))
        case "down":
            laptop.stead("down", "--yes")
            model.is_running = False


def read_host(lab, host):
    """Return the code and variable that a host serves, or None if it runs no application."""
    if lab.run(host, "grep -qs server.p[l] /proc/*/cmdline").returncode:
        return None
    return lab.get(host, DOMAIN, secure=False)


def test_the_hosts_always_match_the_model(ann, lab):
    hosts = lab.boot(2)
    create_stateful_project(ann, "redis", has_files=False)
    ann.commit("server.pl", "@{[ `cat uploads/note 2>/dev/null` ]}", "code-0")
    ann.commit("habitat/default.toml", '"fine"', '"mood-0"')
    ann.stead("up", *format_host_options(hosts))
    ann.stead("backup")
    ann.commit()
    model, laptops = Model(), {"ann": ann, "bob": ann.clone("bob")}
    for step, text in enumerate(STEPS, 1):
        run_step(model, laptops, step, text)
        head = model.states[-1]
        page = f"code-{head.code} mood-{head.mood}" if model.is_running else None
        until(
            f"all hosts serve {page}",
            lambda page=page: all(read_host(lab, host) == page for host in hosts),
            interval_s=1,
        )
    history = [(row["by"], row["command"]) for row in ann.json("releases")]
    assert history == [(state.by, state.command) for state in reversed(model.states)]
