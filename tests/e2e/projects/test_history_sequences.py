"""Model-based test of the deployment history.

Two users run random commands. After each command, the hosts must serve the code version and the
value of the variable MOOD that a simple model predicts.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import re
from dataclasses import dataclass, replace
from random import Random

import pytest

from tests.support.lab.databases import create_stateful_project
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.laptop import format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
OK, NOT_FOUND, CONFLICT = 0, 5, 6
# The values are weights. "return" is a rollback to a numbered history entry.
ACTIONS = {"up": 5, "pull": 3, "set": 3, "rollback": 3, "return": 3, "down": 1, "restore": 1}
STEP_COUNT = 18  # The history keeps 20 states.
RELEASES_KEPT = 5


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
            return CONFLICT
        self.is_running = True
        self.deployed.append(code)
        return self.append(by, command, code=code, **changes)

    def roll_back(self, by, number=None):
        head = self.states[-1]
        if not self.is_running:
            return NOT_FOUND
        if number is None and (len(self.states) == 1 or head.command == "rollback"):
            return CONFLICT
        target = self.states[-2 if number is None else number - 1]
        # Each restore starts a new generation, and a rollback cannot cross a restore.
        if target.generation != head.generation:
            return CONFLICT
        if (target.code, target.mood) == (head.code, head.mood):
            return OK
        return self.append(by, "rollback", code=target.code, mood=target.mood)

    def list_stored_numbers(self):
        """Return the numbers of the history entries whose releases the hosts still store."""
        stored = self.deployed[-RELEASES_KEPT:]
        return [number for number, state in enumerate(self.states, 1) if state.code in stored]


def commit_code(laptop, code):
    old = re.search(r"code-\d+", (laptop.folder / "server.pl").read_text())[0]
    laptop.commit("server.pl", old, f"code-{code}")


def run_step(model, laptops, rng, step):
    """Run a random command on a random laptop, and expect the model's exit code."""
    name, other = rng.sample(list(laptops), 2)
    laptop = laptops[name]
    match rng.choices(list(ACTIONS), list(ACTIONS.values()))[0]:
        case "pull":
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
            laptop.stead("rollback", code=model.roll_back(name))
        case "return":
            number = rng.choice(model.list_stored_numbers())
            laptop.stead("rollback", str(number), code=model.roll_back(name, number))
        case "down":
            laptop.stead("down", "--yes")
            model.is_running = False


def read_host(lab, host):
    """Return the code and variable that a host serves, or None if it runs no application."""
    if lab.run(host, "test -e /hab/sup/default/specs/greeter.spec").returncode:
        return None
    return lab.get(host, DOMAIN, secure=False)


@pytest.mark.parametrize("seed", [6, 26, 43])
def test_the_hosts_always_match_the_model(ann, lab, seed):
    hosts = lab.boot(2)
    create_stateful_project(ann, "redis", has_files=False)
    ann.commit("server.pl", "@{[ `cat uploads/note 2>/dev/null` ]}", "code-0")
    ann.commit("habitat/default.toml", '"fine"', '"mood-0"')
    ann.stead("up", *format_host_options(hosts))
    ann.stead("backup")
    ann.commit()
    model, laptops, rng = Model(), {"ann": ann, "bob": ann.clone("bob")}, Random(seed)
    for step in range(1, STEP_COUNT + 1):
        run_step(model, laptops, rng, step)
        head = model.states[-1]
        page = f"code-{head.code} mood-{head.mood}" if model.is_running else None
        until(
            f"all hosts serve {page}",
            lambda page=page: all(read_host(lab, host) == page for host in hosts),
        )
    history = [(row["by"], row["command"]) for row in ann.json("releases")]
    assert history == [(state.by, state.command) for state in reversed(model.states)]
