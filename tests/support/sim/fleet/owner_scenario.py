"""Apply the edits of several owners to one ring, in interleaved order and through any host.

Each episode edits one or two owners, and mostly does not wait for them. Once the faults have
ended, every owner's file must apply and be healthy. owner_checkers.py has the rules that hold
throughout.
"""

from __future__ import annotations

import re
from random import Random
from subprocess import CompletedProcess
from typing import Final

from supervisor.fleet.core.owners import FLEET_FILE, describe_owner
from supervisor.fleet.fleet_view import read_view
from supervisor.fleet.project_proxy import is_proxy_changing
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.reverse_proxy import PROXY_GROUP
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.file_scenario import SETTLE_S, cause_fault, pause
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.locked_ring import list_documents, lock
from tests.support.sim.fleet.owner_checkers import RULE_KEYS, OwnerChecker
from tests.support.sim.fleet.owner_generator import LASTING_HOSTS, OwnerEditor, OwnerFile
from tests.support.sim.fleet.owners import owned_by

EPISODES: Final = 2
NO_WAIT: Final = ("--wait", "0")
REFUSED: Final = 6
GOSSIP_S: Final = 2.0  # The time in which a write reaches every host of a healthy ring.
DETECTION_S: Final = 15.0  # The time in which the hosts notice that one of them is lost.
FIRST_START_S: Final = 60.0
STALE_PLAN: Final = f"stead config diff {PROXY_GROUP}"
READER_ADVICE: Final = re.compile(r"or on one of these hosts: (h\d+)")
PORT_ADVICE: Final = re.compile(r"next: give (\S+) another port")


class OwnerScenario:
    def __init__(self, fleet: Fleet, rng: Random, people: OperatorAccounts) -> None:
        self._fleet, self._rng, self._people = fleet, rng, people
        self._editor, self._checker = OwnerEditor(fleet, rng), OwnerChecker(fleet)
        self._files: dict[str, OwnerFile] = {}  # The last file that each owner has tried.
        self._published: set[str] = set()  # The owners whose last file the ring has accepted.

    def run(self) -> None:
        fleet, rng = self._fleet, self._rng
        fleet.add_hosts(3)
        fleet.wait(5)
        if rng.random() < 0.2:
            fleet.note("scenario", "locks the ring")
            lock(fleet.hosts[0], self._people)
            fleet.wait(GOSSIP_S)
        self._deploy_all()
        episodes = {
            self._edit_at_once: 4,
            self._edit_beside_obstacle: 4,
            self._rotate_secret: 1,
            self._cause_conflict: 2,
            self._disturb_change: 2,
            self._edit_in_partition: 1,
            self._replace_host: 1,
        }
        for episode in rng.choices(list(episodes), list(episodes.values()), k=EPISODES):
            fleet.note("scenario", episode.__name__.replace("_", " ").strip())
            episode()
            pause(fleet, rng, 6.0)
            self._notice_rest()
        self._recover()

    # --- Commands

    def _send(
        self, file: OwnerFile, *arguments: str, host: FleetHost | None = None
    ) -> CompletedProcess[str]:
        fleet = self._fleet
        host = host or self._rng.choice([host for host in fleet.hosts if host.is_up])
        fleet.note(describe_owner(file.owner), f"applies on {host} with {arguments}")
        fleet.write_log("operator", f"|\n{file.render()}")
        with owned_by(file.owner):
            result = host.stead("apply", "-", "--yes", *arguments, stdin=file.render())
        fleet.note(describe_owner(file.owner), f"gets exit code {result.returncode}")
        fleet.write_log("operator", f"|\n{result.stdout}{result.stderr}")
        self._checker.check()
        fleet.wait(0.0)  # This raises a violation that the command has caught.
        return result

    def _apply(
        self, file: OwnerFile, *arguments: str, host: FleetHost | None = None
    ) -> CompletedProcess[str]:
        self._checker.begin_apply(file)
        self._files[file.owner] = file
        self._published.discard(file.owner)
        result = self._send(file, *arguments, host=host)
        if result.returncode == 0:
            self._published.add(file.owner)
        # Without SSH logins, only a host that reads a secret can add readers.
        elif advice := READER_ADVICE.search(result.stderr):
            for reader in (item for item in self._fleet.hosts if item.name == advice[1]):
                self._fleet.wait(GOSSIP_S)
                return self._apply(file, *arguments, host=reader)
        # Two commands that did not see each other may have chosen the same port.
        elif advice := PORT_ADVICE.search(result.stderr):
            return self._apply(self._editor.change_port(file, advice[1]), *arguments, host=host)
        return result

    def _apply_edit(self, file: OwnerFile, *arguments: str) -> None:
        """Apply a file in a healthy ring. Only its owner's earlier change may stand in its way."""
        has_own_change = file.owner in self._files and file.owner not in self._checker.resting
        former = self._files.get(file.owner, file)
        opens_site = not _list_restrictions(former) <= _list_restrictions(file)
        may_be_refused = opens_site and file.owner != FLEET_FILE and self._is_proxy_changing()
        result = self._apply(file, *arguments)
        if STALE_PLAN in result.stderr:  # Another owner's rules have arrived since the plan.
            self._fleet.wait(GOSSIP_S)
            result = self._apply(self._files[file.owner], *arguments)
        if not has_own_change and not (may_be_refused and result.returncode == REFUSED):
            _require_code(file, result, 0)

    def _is_proxy_changing(self) -> bool:
        """Return whether a project must wait before it removes a restriction."""
        return any(is_proxy_changing(host.internals) for host in self._fleet.hosts if host.is_up)

    def _notice_rest(self) -> None:
        for owner in sorted(self._published - self._checker.resting.keys()):
            file = self._files[owner]
            if not file.is_bad and not any(self._checker.iter_differences(file)):
                self._checker.begin_rest(file)

    def _await_rest(self, file: OwnerFile, within_s: float) -> None:
        deadline = self._fleet.now + within_s
        while difference := next(self._checker.iter_differences(file), ""):
            if self._fleet.now >= deadline:
                raise ViolationError(
                    Rule.WHOLE_FLEET, f"{describe_owner(file.owner)}: {difference}"
                )
            self._fleet.wait(1.0)
        self._checker.begin_rest(file)

    def _choose_owners(self, count: int) -> list[str]:
        return self._rng.sample(sorted(self._files), count)

    def _read_good_file(self, owner: str) -> OwnerFile:
        file = self._editor.repair(self._files[owner])
        for name in file.hosts.keys() - {host.name for host in self._fleet.hosts}:
            file = file.without_host(name)
        return file

    def _create_edit(self, owner: str, *, bad_share: float = 0.0) -> OwnerFile:
        file = self._editor.edit(self._read_good_file(owner))
        return self._editor.break_service(file) if self._rng.random() < bad_share else file

    def _await_hosts(self) -> None:
        fleet = self._fleet
        fleet.until("all hosts are up", lambda: all(host.is_up for host in fleet.hosts))

        def is_seen_by_all(host: FleetHost) -> bool:
            views = (read_view(other.internals, FLEET_FILE) for other in fleet.hosts)
            return all(
                host.name in {m.label for m in view.hosts if m.is_reachable} for view in views
            )

        fleet.until("all hosts are reachable", lambda: all(map(is_seen_by_all, fleet.hosts)))
        fleet.wait(GOSSIP_S)

    # --- Episodes

    def _deploy_all(self) -> None:
        owners = [FLEET_FILE, "shop", "shop.staging", "blog"]
        if self._rng.random() < 0.7:
            owners.remove(self._rng.choice(owners[1:3]))
        self._rng.shuffle(owners)
        for owner in owners:
            self._apply_edit(self._editor.create_file(owner), *NO_WAIT)
            pause(self._fleet, self._rng, GOSSIP_S)
        for owner in owners:
            self._await_rest(self._files[owner], FIRST_START_S)

    def _edit_at_once(self) -> None:
        for owner in self._choose_owners(2):
            self._apply_edit(self._create_edit(owner, bad_share=0.3), *NO_WAIT)
            pause(self._fleet, self._rng, GOSSIP_S)

    def _edit_beside_obstacle(self) -> None:
        """Require that a good change finishes while another owner's is bad, frozen or slow."""
        (stuck, other), host = self._choose_owners(2), self._fleet.hosts[0]
        obstacle, file = self._rng.choice(("bad", "frozen", "slow")), self._create_edit(stuck)
        self._fleet.note("scenario", f"makes the change {obstacle}")
        services = self._files[stuck].services.values() if obstacle == "frozen" else ()
        # A service that has yet to start has no group to freeze.
        frozen = [item.group for item in services if host.internals.census.members(item.group)]
        for group in frozen:
            run(host, "rollout", "freeze", group)
        file = self._editor.slow_down(file) if obstacle == "slow" else file
        file = self._editor.break_service(file) if obstacle == "bad" else file
        self._apply(file, *NO_WAIT, host=host)
        pause(self._fleet, self._rng, 6.0)
        if other in self._checker.resting:
            self._apply_edit(self._create_edit(other))
            if other in self._published:
                self._await_rest(self._files[other], SETTLE_S)
        for group in frozen:
            run(host, "rollout", "unfreeze", group)

    def _rotate_secret(self) -> None:
        files = self._checker.resting.values()
        choices = [
            (file, name)
            for file in files
            for name, item in file.services.items()
            if item.has_secret
        ]
        if not choices:
            return
        file, name = self._rng.choice(choices)
        hosts = [host for host in self._fleet.hosts if host.name in file.list_hosts(name)]
        before = {host.process(name).config["password"] for host in hosts}
        self._apply_edit(file, "--rotate", name)
        after = {host.process(name).config["password"] for host in hosts}
        if len(after) != 1 or after & before:
            raise ViolationError(Rule.WHOLE_FLEET, f"{name} has not switched to one new value")

    def _cause_conflict(self) -> None:
        resting, host = self._checker.resting, self._rng.choice(self._fleet.hosts)
        if len(resting) < 2:
            return
        owner, holder = self._rng.sample(sorted(resting), 2)
        file, service = self._editor.add_conflict(resting[owner], resting[holder])
        prefixes = [get_declaration_key(owner), f"group/{service.group}/"]
        if FLEET_FILE in resting:
            prefixes.append(f"group/{PROXY_GROUP}/config")

        def read_documents() -> set[object]:
            return {item for item in list_documents(host) if item.key.startswith(tuple(prefixes))}

        self._fleet.wait(GOSSIP_S)
        before, result = read_documents(), self._send(file, *NO_WAIT, host=host)
        if result.returncode != REFUSED:
            raise ViolationError(Rule.CONFLICTS, f"a conflict gets exit code {result.returncode}")
        if describe_owner(holder) not in " ".join(result.stderr.split()):
            raise ViolationError(
                Rule.CONFLICTS, f"the error does not name {describe_owner(holder)}"
            )
        if read_documents() != before:
            raise ViolationError(Rule.CONFLICTS, "a refused file has changed the ring")

    def _disturb_change(self) -> None:
        self._edit_at_once()
        if self._rng.random() < 0.25:
            self._rng.choice(self._fleet.hosts).restart()
        else:
            cause_fault(self._fleet, self._rng)
        self._await_hosts()

    def _edit_in_partition(self) -> None:
        """Let two owners apply files on the two sides of a partition."""
        fleet = self._fleet
        isolated, other = self._rng.sample(fleet.hosts, 2)
        fleet.isolate(isolated)
        duration_s = self._rng.uniform(1.0, 25.0)
        fleet.world.after(duration_s, fleet.heal)  # A command may wait for the other side.
        pause(fleet, self._rng, duration_s)
        for owner, host in zip(self._choose_owners(2), (isolated, other), strict=True):
            self._apply(self._create_edit(owner, bad_share=0.2), *NO_WAIT, host=host)
        fleet.until("the partition has ended", lambda: not fleet.network.sides)
        self._await_hosts()

    def _replace_host(self) -> None:
        """Lose a host. Its owners drop it with their next edits, which may list the new one."""
        fleet = self._fleet
        (lost,) = (host for host in fleet.hosts if host.name not in LASTING_HOSTS)
        fleet.lose_host(lost)
        for file in self._files.values():
            if lost.name in file.hosts:
                self._checker.begin_apply(file)
        fleet.add_host()
        fleet.wait(DETECTION_S)
        self._edit_at_once()

    def _recover(self) -> None:
        """Require that each owner's file applies, which includes a healthy verdict."""
        # The fleet file is first, because its change of the proxy can delay the projects' rules.
        resting = dict(self._checker.resting)
        for owner in sorted(self._files.keys() - resting.keys()):
            file = self._read_good_file(owner)
            # An earlier attempt may be about to fail.
            if (result := self._apply(file, "--retry")).returncode == 11:
                result = self._apply(self._files[owner], "--retry")
            _require_code(file, result, 0)
            self._await_rest(self._files[owner], SETTLE_S)
        for file in resting.values():
            _require_code(file, self._send(file), 0)


def _list_restrictions(file: OwnerFile) -> set[tuple[str, str]]:
    services = file.services.values()
    return {(item.name, key) for item in services for key in RULE_KEYS if item.site.get(key)}


def _require_code(file: OwnerFile, result: CompletedProcess[str], expected: int) -> None:
    if result.returncode != expected:
        error = " ".join(result.stderr.partition("error:")[2].split())
        description = f"{describe_owner(file.owner)} gets exit code {result.returncode}: {error}"
        raise ViolationError(Rule.OUTCOME, description)
