"""DESCRIBE ME."""

from __future__ import annotations

from tests.support import forked
from tests.support.supervisor.real_supervisor import Supervised


def stead(host: Supervised, *words: str, given: str = "", code: int = 0) -> str:
    done = forked.stead(*words, f"--root={host.root.path}", stdin=given)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def member(host: Supervised) -> str:
    return str(host.ask("sup status")["member_id"])
