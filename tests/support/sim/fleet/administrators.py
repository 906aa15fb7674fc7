"""The administrators of a simulated fleet, who lock its ring and change its operators.

A locked ring (cluster) accepts only changes that are signed by a key on its operator list.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from typing import Final

from steadlib.errors import ConflictError, UnavailableError
from supervisor.client.clients import sign_locally
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import RING, Fleet
from tests.support.sim.fleet.host import FleetHost

# The exit codes of a command that published its change. The second one means that some hosts have
# not confirmed it.
PUBLISHED: Final = (0, UnavailableError.exit_code)
AUTHORITY_KEYS: Final = re.compile(r"ring/(lock/|keys|revoked)|group/.*permit")


class Administrators:
    """The operators, and the lock state that the ring should have after their commands.

    `user` runs all commands. `open_groups` admit any host, and are declared only in the first
    operators file. `manual_groups` admit only hosts that an operator permits, and are declared if
    Stead rejects a file without them.
    """

    def __init__(
        self,
        fleet: Fleet,
        people: OperatorAccounts,
        open_groups: Sequence[str],
        manual_groups: list[str],
    ) -> None:
        self.names = ["ann", "bob"]
        self.former_names: list[str] = []
        self.tokens: dict[str, str] = {}  # By the name of their creator.
        self.is_locked = False
        self._fleet, self._people = fleet, people
        self._open_groups, self.manual_groups = open_groups, manual_groups
        self._list_id: str | None = None
        self._new_names = (f"colleague{number}" for number in count(1))
        fleet.sign = sign_locally
        self.log_in("bob")

    def log_in(self, name: str) -> None:
        self.user = name
        self._people.log_in(name)

    @contextmanager
    def acting_as(self, name: str) -> Iterator[None]:
        user = self.user
        self.log_in(name)
        try:
            yield
        finally:
            self.log_in(user)

    def write_file(self) -> str:
        return self._people.write_file(*self.names)

    def has_latest_list(self, host: FleetHost) -> bool:
        return host.is_up and self._list_id in (
            None,
            host.send_command("ring operators")["list_id"],
        )

    # --- Commands. Those that Stead may refuse return whether it has accepted them.

    def create_token(self, host: FleetHost) -> None:
        if self.is_locked and self.user not in self.tokens:
            self.tokens[self.user] = host.send_command("sup token create", name="dashboard")[
                "token"
            ]

    def lock(self, host: FleetHost) -> bool:
        return self._publish_list(host, self.names)

    def add_operator(self, host: FleetHost) -> bool:
        return self._publish_list(host, [*self.names, next(self._new_names)])

    def remove_operator(self, host: FleetHost, leaver: str) -> bool:
        return self._publish_list(host, [name for name in self.names if name != leaver])

    def unlock(self, host: FleetHost) -> bool:
        if self._run(host, "unlock") not in PUBLISHED:
            return False
        self.is_locked, self._list_id = False, host.send_command("ring operators")["list_id"]
        return True

    def expel(self, host: FleetHost, expelled: FleetHost) -> bool:
        if self._run(host, "expel", expelled.name, "--no-rotate") not in PUBLISHED:
            return False
        self.tokens = {name: token for name, token in self.tokens.items() if name not in self.names}
        self._fleet.store_ring_key(host.stead("ring", "key", "export", RING).stdout)
        return True

    def _publish_list(self, host: FleetHost, names: list[str]) -> bool:
        self._fleet.note(self.user, f"lists the operators {names}")
        lines = [f"any-host {group}" for group in self._open_groups]
        code = self._run(host, "lock", self._people.write_file(*names, extra="\n".join(lines)))
        if code == ConflictError.exit_code:
            lines += [f"permitted-hosts {group}" for group in self.manual_groups]
            code = self._run(host, "lock", self._people.write_file(*names, extra="\n".join(lines)))
        if code not in PUBLISHED:
            return False
        self.former_names += [name for name in self.names if name not in names]
        self.names, self._open_groups = names, ()
        self.is_locked, self._list_id = True, host.send_command("ring operators")["list_id"]
        return True

    def _run(self, host: FleetHost, verb: str, *arguments: str) -> int:
        """Run a `ring` command, and check that it has published nothing if it fails."""
        keys = list_authority_keys(host)
        result = host.stead("ring", verb, *arguments)
        self._fleet.note(self.user, f"gets {result.returncode} from ring {verb} on {host.name}")
        for line in result.stderr.splitlines():
            self._fleet.write_log(self.user, f"| {line}")
        if result.returncode not in PUBLISHED and (added := list_authority_keys(host) - keys):
            description = f"ring {verb} exits with {result.returncode}, but wrote {sorted(added)}"
            raise ViolationError(Rule.FAILED_COMMAND, description)
        return result.returncode


def list_authority_keys(host: FleetHost) -> set[str]:
    return set(filter(AUTHORITY_KEYS.match, host.internals.records.document_keys("")))
