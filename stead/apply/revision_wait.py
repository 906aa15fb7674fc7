"""Wait for a revision, and explain its failure with the output of the process that has failed.

The hosts redact that output, because it may end up in the log of a CI job.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from hart.ident import Ident
from stead.apply.ring import Ring
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import ServiceError, SteadError
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import AwaitFleet
from supervisor.model.messages.logs import GetFailedOutput

ASKED_HOSTS_MAX: Final = 5  # A rollout stops at its first hosts, and a start fails on all of them.


def await_revision(
    ring: Ring, revision: int, wait_s: float, *, since: float, is_rollback: bool = False
) -> None:
    """Return once the hosts match a revision. `since` is the ring's time before it."""
    try:
        with explain_failure(ring, since):
            ring.send(AwaitFleet(revision=revision, wait_s=wait_s))
    except KeyboardInterrupt:
        if ring.owner != FLEET_FILE:
            action = "rollback" if is_rollback else "rollout"
            say(f"\ninterrupted, but a {action} that has started continues on the hosts")
            say("  to follow it: stead status")
            if not is_rollback:
                say("  to roll it back: stead rollback")
        raise


@contextmanager
def explain_failure(ring: Ring, since: float) -> Iterator[None]:
    """Add to a ServiceError the output of a start that has failed since then, and what serves."""
    try:
        yield
    except ServiceError as error:
        with suppress(SteadError):  # An older host cannot tell.
            state = ring.fetch_state()
            for name in _list_named_services(state, f"{error.thing} {error.cause}"):
                output = _fetch_output(ring, state, name, since)
                quoted = [f"  | {line}" for line in output if line not in error.cause]
                serving = describe_serving(state, name)
                error.cause = "\n".join([error.cause, *quoted, *filter(None, [serving])])
        raise


def _list_named_services(state: RingState, text: str) -> list[str]:
    words = {word.strip(":;,").partition(".")[0] for word in text.split()}
    return sorted(words & state.fleet.declaration.services.keys())


def _fetch_output(ring: Ring, state: RingState, name: str, since: float) -> list[str]:
    group = state.get_group(state.get_declared_group(name))
    members = sorted(filter(state.is_reachable, group.members), key=group.serving.__contains__)
    for member_id in members[:ASKED_HOSTS_MAX]:
        with suppress(SteadError):
            if lines := ring.send_to(member_id, GetFailedOutput(name=name, since=since)):
                return lines
    return []


def describe_serving(state: RingState, name: str) -> str:
    """Name the release of a service that serves in spite of a failure, or return ""."""
    group = state.get_group(state.get_declared_group(name))
    if not (group.serving and group.release):
        return ""
    ident = Ident.parse(group.release)
    hosts = f"{len(group.serving)} of {len(group.members)} hosts"
    return f"{name} {ident.version}/{ident.release} is still serving on {hosts}"
