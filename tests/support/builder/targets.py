"""Package targets for cross-compilation tests: this host's architecture and a foreign one."""

from __future__ import annotations

from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from hart.target import host_target

HOST_TARGET = host_target()
FOREIGN_TARGET = next(target for target in ARCHITECTURES if target != HOST_TARGET)
