"""Tests for the flags of the seccomp filter that lets two service instances share a port."""

from __future__ import annotations

import ctypes
from types import SimpleNamespace
from typing import cast

from supervisor.holder import own_ports

SECCOMP_FILTER_FLAG_SPEC_ALLOW = 1 << 2  # from linux/seccomp.h


def test_the_filter_does_not_turn_on_the_speculative_store_bypass_mitigation() -> None:
    """Every attempt to install the filter must opt out of the mitigation with SPEC_ALLOW.

    The first attempt uses WAIT_KILLABLE, which needs Linux 5.19. Older kernels reject it, so a
    second attempt omits it. Those older kernels are the ones that enable the mitigation by default.
    """
    attempts: list[int] = []

    def syscall(_number: int, _operation: int, flags: ctypes.c_ulong, _program: object) -> int:
        attempts.append(flags.value)
        # Act like an old kernel. On success, return an arbitrary file descriptor.
        return -1 if flags.value & own_ports.WAIT_KILLABLE else 7

    assert own_ports.install_bind_filter(cast(ctypes.CDLL, SimpleNamespace(syscall=syscall))) == 7
    assert [bool(flags & SECCOMP_FILTER_FLAG_SPEC_ALLOW) for flags in attempts] == [True, True]
