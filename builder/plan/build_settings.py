"""The model of a plan's [build] table, which controls how the steps run."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from steadlib.limits import GIB, SERVICE_PIDS_MAX, STEP_DEADLINE_S

# A step that prints more than this is assumed to be looping and is stopped. Most of the output is
# discarded.
STEP_OUTPUT_MAX: Final = 1 * GIB


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildLimits:
    """The resource limits for a build step.

    `memory`, `disk` and `output` are in bytes, and None means that only the machine's capacity
    applies. `pids` is a number of processes, and `time_s` is in seconds.
    """

    memory: int | None = None
    disk: int | None = None
    pids: int = SERVICE_PIDS_MAX
    output: int = STEP_OUTPUT_MAX
    time_s: float = STEP_DEADLINE_S


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildSettings:
    """The settings in a plan's [build] table.

    - `network`: whether the steps may use the network. If the plan doesn't specify this, the value
      is None and the steps are given access when they attempt to use it.
    - `cache`: the tool caches, and the paths under $src, that are kept between builds.
    - `pass_env`: the caller's environment variables that are passed to the steps.
    - `host_libraries`: whether to bundle the host's shared libraries that the programs need.
    - `format`: the package format, unless the command line chooses one.
    """

    network: bool | None = None
    cache: tuple[str, ...] = ()
    pass_env: tuple[str, ...] = ()
    host_libraries: bool = False
    format: str = "both"
    limits: BuildLimits = field(default_factory=BuildLimits)
