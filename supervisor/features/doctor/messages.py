"""The request of `stead --on HOST doctor`."""

from supervisor.base.control.messages import OperatorRole, Request
from supervisor.base.finding import HostFinding


class ExamineHost(Request[list[HostFinding]], tag="doctor"):
    required_role = OperatorRole.VIEW
