"""The request and the reply of `stead events`."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, field

from supervisor.base.control.messages import OperatorRole, Request

Count = Annotated[int, Meta(ge=0, le=10_000_000)]


class EventRow(Struct, kw_only=True):
    """An event on several hosts, which occurred first at `at` and last at `until`."""

    at: str
    kind: str
    group: str
    hosts: list[str]
    description: str = field(name="what")  # A description of the event.
    by: str
    rollout: str | UnsetType = UNSET
    until: str
    is_problem: bool | UnsetType = UNSET


class ListEvents(Request[list[EventRow]], tag="events"):
    required_role = OperatorRole.VIEW
    groups: list[str] = []
    hosts: list[str] = []
    kinds: list[str] = []
    since: float | None = None
    until: float | None = None
    limit: Count = field(name="most", default=50)  # The maximum number of events to return.
    # Search only this many of the newest entries.
    search_limit: Count | None = field(name="among", default=None)
