"""The reason of a process that the kernel has killed for its memory: written by the holder, recognized by the supervisor. Pure."""

from __future__ import annotations


def out_of_memory(killed: int, limit: int | None) -> str:
    """How an end by the kernel's out-of-memory killer is told; empty if it killed none."""
    if not killed:
        return ""
    return f"out of memory ({'the host, or what contains it, had no more' if limit is None else f'limit {size(limit)}'})"


def is_out_of_memory(because: str) -> bool:
    """Whether the reason of an end has that text."""
    return "out of memory (" in because


def size(count: int) -> str:
    for unit, factor in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if count >= factor:
            return f"{count / factor:.4g} {unit}"
    return f"{count} B"
