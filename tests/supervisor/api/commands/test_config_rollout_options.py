"""Tests of `config apply` with rollout options such as `--max-unavailable`."""

from __future__ import annotations

from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_rollout_options_are_rejected_if_the_change_starts_no_rollout(tmp_path: Path) -> None:
    """All members would restart at once, although the user requested a limit.

    A group without members only gets a warning, because nothing restarts.
    """
    install_package(Root(tmp_path), "t/web/1.0/20260101000000")
    with simulated(Root(tmp_path), in_ring=True) as host:
        host.load("t/web")
        for args in (
            ["word=new", "--max-unavailable", "2"],
            ["--secret", "word", "--generate", "--min-healthy-time", "5s"],
        ):
            result = host.stead("config", "apply", "web.default", *args)
            assert result.returncode == 6, result.stderr  # A conflict.
            assert "does not start a rollout" in result.stderr
        assert not host.internals.records.keys("group/")  # Nothing was stored.
        assert (
            "have no effect"
            in host.stead(
                "config", "apply", "other.default", "a=1", "--max-unavailable", "2"
            ).stderr
        )
