"""The request and the reply of `stead metrics`."""

from msgspec import Struct, field

from supervisor.base.control.messages import OperatorRole, Request


class Metrics(Struct, kw_only=True):
    """The time series of a service, a host or the ring."""

    host: str
    subject: str = field(name="of")  # The subject that the metrics describe.
    span: str  # The name of the time range, such as "hour".
    start: str = field(name="from")
    step_s: int
    # The series by metric name. `series.from_wire` skips the values that it cannot read.
    series_by_name: dict[str, object] = field(name="figures")
    capacity: dict[str, int | float]
    # The error that occurred while sampling, if any.
    sampling_error: str | None = field(name="trouble")


class GetMetrics(Request[Metrics], tag="figures"):
    """Return the metrics for a service, the ring or (by default) the host."""

    required_role = OperatorRole.VIEW
    name: str = ""
    ring: bool = False
    span: str = "hour"
