"""The requests and replies of `stead verify`."""

from msgspec import Struct, field

from supervisor.base.control.messages import OperatorRole, Request


class DriftRow(Struct, kw_only=True):
    """The result of comparing one item on disk with its expected state."""

    outcome: str
    kind: str
    subject: str
    path: str
    reason: str = field(name="because")


class DriftReport(Struct, kw_only=True):
    services: list[str]
    findings: list[DriftRow]


class Verify(Request[DriftReport], tag="verify"):
    required_role = OperatorRole.OPERATE
    name: str | None = None
    report_only: bool = False


class CheckRow(Struct, kw_only=True):
    """The result of running one of a package's checks."""

    service: str
    check: str
    outcome: str
    expected: str
    found: str
    seconds: float


class CheckReport(Struct, kw_only=True):
    services: list[str]
    checks: list[CheckRow]


class RunChecks(Request[CheckReport], tag="verify checks"):
    required_role = OperatorRole.VIEW
    name: str | None = None
    # The contents of check files to run in place of the packages' own.
    texts: list[str] | None = None
