"""Tests of how `svc load` options update a service's spec (its stored settings)."""

from __future__ import annotations

from typing import Any

import pytest

from hart.ident import Ident
from steadlib.errors import FormatError
from steadlib.messages import from_plain
from supervisor.api.commands.services.admission import follows_other_channel
from supervisor.model.messages.service import LoadOptions
from supervisor.model.spec.spec import ReconcileAction, ServiceSpec, reconcile

WEB = ServiceSpec(ident=Ident("t", "web"))


def apply_options(spec: ServiceSpec, **options: Any) -> ServiceSpec:
    return from_plain(options, LoadOptions, thing="request").apply_to(spec)


def test_restart_threshold_and_hook_timeouts_can_be_set_and_cleared() -> None:
    """Changing them does not restart the service, and they round-trip through the spec file."""
    spec = apply_options(WEB, restart_after=3, hook_timeouts=["init=3600", "post-run=5"])
    assert (spec.restart_after, spec.hook_timeouts) == (3, {"init": 3600.0, "post-run": 5.0})
    assert reconcile(WEB, spec).action is ReconcileAction.ADOPT_SPEC
    assert ServiceSpec.parse(spec.render(), thing="spec") == spec
    updated = apply_options(spec, restart_after=0, hook_timeouts=["init="])
    assert (updated.restart_after, updated.hook_timeouts) == (0, {"post-run": 5.0})
    assert apply_options(updated, channel="unstable").restart_after == 0


@pytest.mark.parametrize(
    "options",
    [
        {"restart_after": -1},
        {"restart_after": 1.5},
        {"restart_after": True},
        {"restart_after": "3"},
        # The run hook is the service process itself, so it has no hook timeout.
        {"hook_timeouts": ["run=5"]},
    ],
)
def test_invalid_restart_threshold_or_hook_name_is_rejected(options: dict[str, Any]) -> None:
    with pytest.raises(FormatError):
        apply_options(WEB, **options)


@pytest.mark.parametrize(
    "line",
    ["restart_after = -1", "restart_after = '3'", "hook_timeouts = 5", "[hook_timeouts]\nrun = 5"],
)
def test_invalid_values_in_a_spec_file_are_rejected(line: str) -> None:
    with pytest.raises(FormatError):
        ServiceSpec.parse(f'ident = "t/web"\n{line}\n', thing="web.spec")


def test_channel_change_is_detected_only_for_a_newly_chosen_channel() -> None:
    default, chosen = (
        ServiceSpec(ident=WEB.ident),
        ServiceSpec(ident=WEB.ident, channel="production"),
    )
    assert follows_other_channel(default, existing_spec=None) is False
    assert follows_other_channel(chosen, existing_spec=None) is True
    assert follows_other_channel(chosen, existing_spec=chosen) is False
    assert follows_other_channel(default, existing_spec=chosen) is True
