"""Changes with real processes, under 200 requests a second: the good goes out and nothing is lost,
the bad stops where it is met.
"""

from __future__ import annotations

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from steadlib.errors import ConflictError, InputError, ServiceError
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import GROUP, Fleet, fleet, kill_supervisor
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.slow

FIRST = "t/web/1.0/20260101000001"


def went_back(
    made: Fleet, found: dict[str, object], traffic: Traffic, *, gate: str, word: str = ""
) -> None:
    """Rolled back in the first batch, everybody on the first release, nobody has noticed."""
    assert found["result"] == "rolled back", made.told()
    rows = found["rows"]
    assert isinstance(rows, list)
    failed = [row for row in rows if row["step"] == "failed"]
    assert [row["turn"] for row in failed] == [1], rows
    assert {row["step"] for row in rows} == {"failed", "unchanged"}
    because = str(found["because"])
    assert failed[0]["host"] in because
    assert gate in because, because
    assert word in because, because
    made.until("all serve again", lambda: made.all_serve(FIRST))
    assert traffic.report.failed == []
    assert traffic.report.most_away <= 1


def test_a_good_release_goes_out_to_nine_members_one_at_a_time(tmp_path: Path) -> None:
    """No request is lost, at most one member is away at any sample, and the history says who, what
    and how it ended on each host.
    """
    with fleet(tmp_path, 9) as made:
        good = made.lay(2)
        with Traffic(made.gateways, members=9) as traffic:
            made.deploy(good, why="a release")
            found = made.until_over(within_s=90)
        assert found["result"] == "done", made.told()
        assert made.all_serve(good)
        assert traffic.report.failed == []
        assert traffic.report.most_away <= 1
        assert traffic.report.releases.keys() == {1, 2}, "requests went to one release only"
        assert min(traffic.report.releases.values()) > 50
        made.until_over(made.members[3])  # it hears of the end a little later
        (row,) = made.members[3].ask("deploy history", group=GROUP)["rows"]
        assert (row["result"], row["why"], row["by"].partition("@")[0], len(row["hosts"])) == (
            "done",
            "a release",
            "ann",
            9,
        )
        assert {each["step"] for each in row["hosts"]} == {"done"}


@pytest.mark.parametrize(
    ("nature", "deadline", "gate", "word"),
    [
        ({"fails": "crash"}, "40s", "exited with code 1", "no such table"),
        ({"fails": "never ready"}, "4s", "did not pass its health-check period within 4 s", "503"),
        ({"fails": "sickens", "after_s": 1.5}, "40s", "unhealthy", "500"),
        ({"fails": "hangs"}, "4s", "did not pass its health-check period within 4 s", "init"),
    ],
    ids=["crashes", "never-ready", "sickens", "hangs-in-init"],
)
def test_a_bad_release_stops_in_the_first_batch_and_undoes_itself(
    tmp_path: Path, nature: dict[str, object], deadline: str, gate: str, word: str
) -> None:
    """The status names host, gate and last log lines; the release is in quarantine, and a retry is
    what takes it out.
    """
    with fleet(tmp_path, 4, deadline=deadline, min_healthy_time="3s") as made:
        bad = made.lay(2, **nature)
        with Traffic(made.gateways, members=4) as traffic:
            made.deploy(bad)
            found = made.until_over()
            went_back(made, found, traffic, gate=gate, word=word)
        with pytest.raises(ConflictError, match="quarantine"):
            made.deploy(bad)
        assert found["quarantine"][0]["release"] == bad


def test_a_release_that_sickens_after_it_was_done_is_undone_everywhere(tmp_path: Path) -> None:
    """Health is not read once: whoever was done goes back too, the last first."""
    with fleet(tmp_path, 4, min_healthy_time="0.5s") as made:
        bad = made.lay(2, fails="sickens", after_s=3.0)
        made.deploy(bad)
        found = made.until_over()
        assert found["result"] == "rolled back", made.told()
        made.until("all serve again", lambda: made.all_serve(FIRST))


def test_a_host_that_is_rebooted_in_the_middle_is_waited_for_and_keeps_what_it_had(
    tmp_path: Path,
) -> None:
    """A goodbye is no departure: nobody else goes away meanwhile, and there is one change, not a
    second one to bring it along.
    """
    with fleet(tmp_path, 3, min_healthy_time="2s") as made:
        good = made.lay(2)
        made.deploy(good)
        made.until("one is done", lambda: "done" in [row["step"] for row in made.status()["rows"]])
        host = made.named(
            next(row["host"] for row in made.status()["rows"] if row["step"] == "done")
        )
        host.stop()
        made.until(
            "the others wait for it",
            lambda: "was stopped" in made.told() or "not serving" in made.told(),
        )
        running = [each for each in made.members if each is not host]
        made.until("who had its turn ends it", lambda: not made.switching())
        time.sleep(2.0)
        assert not made.switching()
        assert all(each.row("web")["state"] == "ready" for each in running)
        made.boot(host)
        assert made.until_over()["result"] == "done", made.told()
        assert made.all_serve(good)
        assert len(made.watcher.ask("deploy history", group=GROUP)["rows"]) == 1


def test_a_bad_value_is_refused_by_schema_and_another_undone_by_health(tmp_path: Path) -> None:
    """Nothing starts anywhere for the one; the other stops in its first batch, and the version
    before counts again.
    """
    with fleet(tmp_path, 3, deadline="20s", min_healthy_time="1.5s") as made:
        apply = made.members[0].ask
        pids = [host.row("web")["pid"] for host in made.members]
        with pytest.raises(InputError, match="wrod"):
            apply("config apply", group=GROUP, body=b'wrod = "x"\n', by="ann")
        assert [host.row("web")["pid"] for host in made.members] == pids
        with Traffic(made.gateways, members=3) as traffic:
            done = apply(
                "config apply", group=GROUP, body=b'word = "second"\n', by="ann", wait_s=60
            )
            assert done["change"]["result"] == "done", made.told()
            made.until(
                "all run with it",
                lambda: [host.row("web")["config"] for host in made.members] == [1, 1, 1],
            )
            with pytest.raises(ServiceError, match="rolled back"):
                apply("config apply", group=GROUP, body=b"poison = true\n", by="ann", wait_s=60)
            made.until(
                "all run with the one before",
                lambda: [host.row("web")["config"] for host in made.members] == [1, 1, 1],
            )
        assert traffic.report.failed == []
        assert traffic.report.most_away <= 1
        shown = apply("config show", target=GROUP)
        assert (shown["config"]["word"], shown["config"]["poison"]) == ("second", False)
        apply("config apply", group=GROUP, body=b'word = "third"\n', by="ann", wait_s=60)
        shown = apply("config show", target=GROUP)
        # not merged into what was undone
        assert (shown["config"]["word"], shown["config"]["poison"]) == ("third", False)


def test_a_release_and_the_configuration_that_it_needs_are_one_change(tmp_path: Path) -> None:
    """Both halves go out together, and both go back together."""
    with fleet(tmp_path, 3, deadline="40s", min_healthy_time="1s") as made:
        text = b'word = "both"\ncolour = "red"\n'
        with pytest.raises(InputError, match="colour"):
            made.members[0].ask("config apply", group=GROUP, body=text, by="ann")
        bad = made.lay(2, fails="crash", knows=("colour",))
        with Traffic(made.gateways, members=3) as traffic:
            made.members[0].ask("deploy start", group=GROUP, release=bad, body=text, by="ann")
            found = made.until_over(made.members[0])
            went_back(made, found, traffic, gate="exited with code 1")
        assert [host.row("web")["config"] for host in made.members] == [0, 0, 0]
        good = made.lay(3, knows=("colour",))
        found = made.members[1].ask(
            "deploy start", group=GROUP, release=good, body=text, by="ann", wait_s=60
        )
        # also where its proposal and the end of the change before it were written at once
        assert found["result"] == "done", made.told()
        assert made.all_serve(good)
        assert [
            host.ask("config show", target=GROUP)["config"]["colour"] for host in made.members
        ] == ["red"] * 3


@pytest.mark.parametrize(
    "victim", ["the member in its turn", "the proposer", "the whole member in its turn"]
)
def test_whoever_is_killed_the_change_ends_and_nothing_is_lost(tmp_path: Path, victim: str) -> None:
    """There is no coordinator to lose: the supervisor is back and goes on where it was."""
    with fleet(tmp_path, 4) as made:
        good = made.lay(2)
        with Traffic(made.gateways, members=4) as traffic:
            made.members[0].ask("deploy start", group=GROUP, release=good, by="ann")
            made.until("somebody has its turn", made.switching)
            host = made.members[0] if victim == "the proposer" else made.named(made.switching())
            if victim == "the whole member in its turn":
                service = host.row("web")["pid"]
                os.kill(host.ask("sup status")["holder_pid"], signal.SIGKILL)
                host.process.wait(timeout=DEADLINE_S)
                # it may just be between two processes
                with suppress(ProcessLookupError, TypeError):
                    os.kill(service, signal.SIGKILL)
                made.until(
                    "it is missed",
                    lambda: (
                        "has been unreachable" in str(made.status()["because"])
                        or not made.status()["open"]
                    ),
                    within_s=60,
                )
                assert made.status()["open"]
                return
            kill_supervisor(host)
            found = made.until_over()
        assert found["result"] == "done", made.told()
        assert made.all_serve(good)
        assert traffic.report.failed == []
        assert traffic.report.most_away <= 1


def test_commands_steer_a_change_from_any_member(tmp_path: Path) -> None:
    """Pause, resume, abort, retry, hold and lift; each says what it did."""
    with fleet(tmp_path, 3) as made:
        good, one, two = made.lay(2), made.members[0].ask, made.members[1].ask
        one("deploy hold", group=GROUP, by="ann", why="a match")
        one("deploy start", group=GROUP, release=good, by="ann")
        made.until("it waits for the hold", lambda: "frozen by ann" in made.told())
        made.until(
            "the other one has heard of it", lambda: two("deploy status", group=GROUP)["frozen"]
        )
        two("deploy lift", group=GROUP, by="bob")
        made.until("somebody has its turn", made.switching)
        two("deploy pause", group=GROUP, by="bob")
        made.until(
            "it stands",
            lambda: (
                "done" in made.told()
                and not made.switching()
                and made.status()["result"] == "paused"
            ),
        )
        time.sleep(1.0)
        steps = [row["step"] for row in made.status()["rows"]]
        assert steps.count("done") == 1, steps
        with pytest.raises(ConflictError, match="already paused"):
            one("deploy pause", group=GROUP, by="ann")
        one("deploy abort", group=GROUP, by="ann", why="no")
        found = made.until_over(made.members[0])
        assert (found["result"], "aborted by ann" in found["because"]) == ("aborted", True)
        made.until("all are back", lambda: made.all_serve(FIRST))
        one("deploy retry", group=GROUP, by="ann")
        assert made.until_over(made.members[0])["result"] == "done"
        assert made.all_serve(good)
        # which may not have heard yet that it is over
        two("deploy rollback", group=GROUP, by="bob")
        assert made.until_over(made.members[1])["result"] == "rolled back"
        assert made.all_serve(FIRST)
        with pytest.raises(ConflictError, match="already rolled back"):
            two("deploy rollback", group=GROUP, by="ann")

        def story() -> list[str]:
            return [row["result"] for row in two("deploy history", group=GROUP)["rows"]]

        made.until(
            "all hosts know how each ended", lambda: story() == ["rolled back", "done", "aborted"]
        )
        assert two("deploy history", group=GROUP)["rows"][1]["members"] == "3 done"
