"""What `svc load` changes in a spec: what was given, and nothing else."""

from __future__ import annotations

from typing import Any

import pytest

from hart.ident import Ident
from steadlib.errors import FormatError
from steadlib.messages import from_plain
from supervisor.api.commands.services.admission import follows_other_channel, with_options
from supervisor.model.messages.service import LoadOptions
from supervisor.model.spec.spec import ReconcileAction, ServiceSpec, reconcile

WEB = ServiceSpec(ident=Ident("t", "web"))


def loaded(spec: ServiceSpec, **options: Any) -> ServiceSpec:
    return with_options(spec, from_plain(options, LoadOptions, thing="request"))


def test_restarts_after_failed_checks_and_time_outs_of_hooks_are_the_operators() -> None:
    """They leave a process that runs alone, and its file gives them back."""
    spec = loaded(WEB, restart_after=3, hook_timeouts=["init=3600", "post-run=5"])
    assert (spec.restart_after, spec.hook_timeouts) == (3, {"init": 3600.0, "post-run": 5.0})
    assert reconcile(WEB, spec).action is ReconcileAction.ADOPT_SPEC
    assert ServiceSpec.parse(spec.render(), thing="spec") == spec
    again = loaded(spec, restart_after=0, hook_timeouts=["init="])
    assert (again.restart_after, again.hook_timeouts) == (0, {"post-run": 5.0})
    assert loaded(again, channel="unstable").restart_after == 0


@pytest.mark.parametrize(
    "options",
    [
        {"restart_after": -1},
        {"restart_after": 1.5},
        {"restart_after": True},
        {"restart_after": "3"},
        {"hook_timeouts": ["run=5"]},
    ],
)
def test_what_is_no_number_or_no_hook_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(FormatError):
        loaded(WEB, **options)


@pytest.mark.parametrize(
    "line",
    ["restart_after = -1", "restart_after = '3'", "hook_timeouts = 5", "[hook_timeouts]\nrun = 5"],
)
def test_a_spec_file_is_checked_too(line: str) -> None:
    with pytest.raises(FormatError):
        ServiceSpec.parse(f'ident = "t/web"\n{line}\n', thing="web.spec")


def test_the_depot_is_asked_for_a_newly_chosen_channel_only() -> None:
    default, chosen = (
        ServiceSpec(ident=WEB.ident),
        ServiceSpec(ident=WEB.ident, channel="production"),
    )
    assert [
        follows_other_channel(*each)
        for each in ((default, None), (chosen, None), (chosen, chosen), (default, chosen))
    ] == [
        False,
        True,
        False,
        True,
    ]
