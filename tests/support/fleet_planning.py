"""Build the inputs of the planner of `stead apply`: a file, and a ring with one host."""

from stead.files.combined_errors import refuse_all
from stead.files.completed_fleet import CompletedFleet, FleetWithBackups
from stead.files.fleet_file import parse_fleet_file
from stead.plan.host_setup import HostSetup
from stead.plan.implied.complete import Completion, complete_file
from stead.plan.placement import build_layout
from stead.plan.ring_state import RingState
from supervisor.fleet.messages import FleetHost, FleetState
from supervisor.fleet.planning_messages import RingFacts

GROUP = "web.default"


def build_file(settings=None, **tables):
    """Return a file in which the host h1 runs the service web with these settings."""
    service = {"ident": "t/web", "roles": ["web"], **(settings or {})}
    return parse_fleet_file({"hosts": {"h1": ["web"]}, "service": {"web": service}, **tables}, "-")


def build_ring_state(declaration, groups, **fields):
    host = FleetHost(name="h1", member_id="h1", is_reachable=True, is_supported=True, roles=["web"])
    fleet = FleetState(
        ring="", revision=1, declaration=declaration, history=[], hosts=[host], format=2, **fields
    )
    facts = RingFacts(member_id="h1", now=0, is_locked=False, groups=groups)
    return RingState(fleet, facts, {"h1": host})


def complete_or_refuse(file, state, needs, setup=HostSetup(), **options):  # noqa: B008  It is frozen.
    layout = build_layout(file, state, setup)
    completion = complete_file(FleetWithBackups.start_from(file), layout, state, needs, **options)
    refuse_all(filter(None, [*completion.refusals, completion.failure]))
    return completion.fleet


def imply_nothing(fleet, *_, **__):
    """Stand in for `complete_file`, to apply a file as a Stead without implied settings did."""
    return Completion(fleet=CompletedFleet.start_from(fleet))
