"""`config apply` with the options of a rollout."""

from __future__ import annotations

from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_options_of_a_rollout_are_refused_where_none_follows(tmp_path: Path) -> None:
    """All members would restart at once, although the caller has asked for a limit. Without members
    nothing restarts.
    """
    lay_package(Root(tmp_path), "t/web/1.0/20260101000000")
    with simulated(Root(tmp_path), in_ring=True) as host:
        host.load("t/web")
        for words in (
            ["word=new", "--max-unavailable", "2"],
            ["--secret", "word", "--generate", "--min-healthy-time", "5s"],
        ):
            refused = host.stead("config", "apply", "web.default", *words)
            assert (refused.returncode, "does not start a rollout" in refused.stderr) == (
                6,
                True,
            ), refused.stderr
        assert not host.inside.records.keys("group/")
        assert (
            "have no effect"
            in host.stead(
                "config", "apply", "other.default", "a=1", "--max-unavailable", "2"
            ).stderr
        )
