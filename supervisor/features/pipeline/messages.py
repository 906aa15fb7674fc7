"""Messages about the releases that run in a ring."""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole, Request


class Placement(Struct, kw_only=True):
    """One service on one host."""

    host: str
    member: str
    group: str
    state: str
    since: str | None
    reachable: bool


class RunningRelease(Placement):
    release: str


class RunningReleases(Struct):
    rows: list[RunningRelease]


class ListRunningReleases(Request[RunningReleases], tag="pipeline running"):
    required_role = OperatorRole.VIEW
    package: str
