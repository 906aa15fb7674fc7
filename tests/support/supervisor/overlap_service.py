"""A sample service for tests of zero-downtime updates."""

from __future__ import annotations

from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor

WEB, WEB_2, WEB_3 = (f"t/web/1.{number}/2026010{number + 1}000000" for number in range(3))


def get_serving_release(host: SimulatedSupervisor) -> str:
    """Return the release that the host advertises as serving requests, or "" if there is none."""
    member = host.member("web")
    return str(member.pkg) if member is not None and member.serving else ""
