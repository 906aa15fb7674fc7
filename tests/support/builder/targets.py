"""DESCRIBE ME."""

from __future__ import annotations

from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from hart.target import host_target

HERE = host_target()
OTHER = next(target for target in ARCHITECTURES if target != HERE)
