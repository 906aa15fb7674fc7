"""The comparisons with other tools that the results page begins with."""

from __future__ import annotations

from typing import Final, NamedTuple


class Headline(NamedTuple):
    """A row of the summary. `prefix` is the beginning of a measurement's name in `program`."""

    label: str
    peer: str
    program: str
    prefix: str


HEADLINES: Final = (
    Headline("Idle memory with one service", "Nomad", "nomad", "Idle memory"),
    Headline("Idle CPU time with one service", "Nomad", "nomad", "Idle CPU time"),
    Headline("Restart with a new configuration", "Nomad", "nomad", "Time to apply a change"),
    Headline(
        "Restart after a crash", "runit", "supervisors", "Restart time with 100 services relative"
    ),
    Headline(
        "PostgreSQL's write gap in a planned handover",
        "Patroni",
        "failover",
        "write gap in a handover, Stead relative",
    ),
    Headline(
        "PostgreSQL's write gap after the loss of a host",
        "Patroni",
        "failover",
        "write gap in a freeze, Stead relative",
    ),
    Headline("Build of 100 MB", "`tar`, `zstd`, `b2sum`", "packages", "Time to build a new plan"),
    Headline("Installation of 100 MB", "`zstd`, `tar`", "packages", "Time to verify and install"),
    Headline("Lookups in the depot (higher is better)", "nginx", "depot", "Throughput of latest"),
    Headline("Downloads of 1 MB (higher is better)", "nginx", "depot", "Throughput of 1 MB"),
)
