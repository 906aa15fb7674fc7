"""The names of the hooks that a package can have, including load balancer hooks."""

from __future__ import annotations

from typing import Final

from hart.runtime.hook_timeouts import TIMED_HOOKS as TIMED

HOOK_NAMES: Final = frozenset({*TIMED, "run"})
LB_IN, LB_OUT = "lb-in", "lb-out"  # The hooks that add a service to a load balancer and remove it.


def balancer_kind(hooks: frozenset[str]) -> str | None:
    """Return the kind of load balancer that a package's hooks imply, or None.

    See service/balancers/load_balancer.py.
    """
    return "exec" if hooks & {LB_IN, LB_OUT} else None
