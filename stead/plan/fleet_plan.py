"""A fleet's plan: the steps that `stead apply` runs, and what it tells the user about them."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from stead.plan import plan_steps
from stead.plan.lines import PlanLine, hide_placeholders
from stead.plan.plan_steps import PublishRevision, ShownStep, Step, TakeOverServices
from stead.plan.ring_state import RingState
from stead.plan.secrets.plan import SecretPlan
from steadlib.errors import SteadError

# A reader learns of a host before its secrets, and of those before the services that need them.
SHOWN_AFTER_HOSTS: Final = (
    *(plan_steps.StoreSecrets, plan_steps.GrantSecretAccess, plan_steps.AwaitSecretReaders),
    *(plan_steps.DiscardCertificates, plan_steps.ShareCertificate),
    *(plan_steps.SetCertificateAuthority, plan_steps.StageCertificateAuthority),
    plan_steps.RestoreGroupFiles,
)


class FleetPlan(Struct, frozen=True, kw_only=True):
    """The steps that apply a file to a ring in a certain state.

    Attributes:
        secrets: The plan from which the steps for secrets come.
        steps: What the command does, in this order.
        later_steps: What remains after those, for the hosts or for the next plan.
        undone: The lines that confirm undoing commits which the user's clone lacks.
        risks: The lines that accept the consequences of the steps.
        has_unchecked_groups: Whether the package of a group could not be read.
        drift: The differences that no step resolves.
        unmet: Those of them that the hosts do not report, so that the command must fail for them.
    """

    state: RingState
    secrets: SecretPlan
    steps: tuple[Step, ...]
    later_steps: tuple[Step, ...] = ()
    undone: tuple[PlanLine, ...] = ()
    risks: tuple[PlanLine, ...] = ()
    has_unchecked_groups: bool = False
    drift: tuple[str, ...] = ()
    unmet: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def obstacles(self) -> tuple[SteadError, ...]:
        """The reasons why the steps cannot run."""
        return self.secrets.obstacles

    @property
    def takes_over_services(self) -> bool:
        return isinstance(self.steps[0], TakeOverServices)

    @property
    def publication(self) -> PublishRevision:
        steps = self.steps + self.later_steps
        return next(step for step in steps if isinstance(step, PublishRevision))

    def list_lines(self) -> list[PlanLine]:
        """Return the lines from which the text, the JSON and the confirmation are made."""
        steps = [step for step in self.steps + self.later_steps if isinstance(step, ShownStep)]
        lines = list(self.undone)
        lines += _list_lines_of(steps, (TakeOverServices,))
        lines += self.publication.host_lines
        lines += _list_lines_of(steps, SHOWN_AFTER_HOSTS)
        lines += self.publication.service_lines
        lines += [line for step in steps for line in step.lines]
        lines += self.risks
        distinct = {id(line): line for line in lines}  # Each stays where it first appears.
        return list(map(hide_placeholders, distinct.values()))


def _list_lines_of(steps: list[ShownStep], kinds: tuple[type, ...]) -> list[PlanLine]:
    return [line for step in steps if type(step) in kinds for line in step.lines]
