"""What follows from the file of a project, its package, and its hosts."""

import pytest
from msgspec.structs import replace

from stead.project import data_rules, desired_state, preflight
from stead.project.agent_protocol.replies import Package
from stead.project.configuration.project_file import Login, Project
from steadlib.errors import ConflictError, SteadError
from supervisor.model.messages.service import LoadOptions

ONE, TWO = (Login("", "a", ""),), (Login("", "a", ""), Login("", "b", ""))
PACKAGE = Package(
    exports={"port": "port"},
    defaults={"port": 8000, "host": "0.0.0.0"},
    variables=["ALLOWED_HOSTS"],
)
FRESH = "Welcome!\n" + "".join(
    f"stead-survey {each}\n"
    for each in ("system Linux", "systemd /run", "ports 0016", "free 999999 4096")
)


def test_a_size_that_is_gone_is_the_plans_again() -> None:
    before = desired_state.build_load_options(
        Project(name="s", limits={"memory": "1GiB", "cpu": "1"}, instances={"worker": 2})
    )
    now = desired_state.build_load_options(Project(name="s", limits={"cpu": "2"}))
    assert desired_state.build_reload_options(before, now) == [
        *now,
        "--limit=memory=",
        "--instances=worker=",
    ]


def test_hosts_are_updated_together_only_if_each_one_serves_meanwhile() -> None:
    project = Project(name="s", domains=("s.org",))
    assert "--warm-up=7" in desired_state.build_load_options(project)
    assert desired_state.choose_rollout_options(project, [True] * 3) == {
        "max_unavailable": "3",
        "min_healthy_time": "10.000s",
        "count_warm_up": True,
    }
    assert (
        desired_state.choose_rollout_options(project, [True, False, True])
        == desired_state.choose_rollout_options(project, [])
        == {}
    )
    assert (
        desired_state.choose_rollout_options(Project(name="s", rollout_batch_size=1), [True] * 3)[
            "max_unavailable"
        ]
        == "1"
    )


@pytest.mark.parametrize(("period", "sent"), [("10s", 10), ("100s", 100), ("150s", 75), ("4m", 72)])
def test_hosts_that_cannot_count_the_warm_up_get_as_much_of_the_period_as_their_deadline_allows(
    period: str, sent: int
) -> None:
    project = Project(name="s", domains=("s.org",), health_check_period=period)
    assert desired_state.choose_rollout_options(project, [True], can_count_warm_up=False) == {
        "max_unavailable": "1",
        "min_healthy_time": f"{sent}.000s",
    }


def test_only_a_newer_release_of_the_same_user_or_a_restart_has_a_warm_up() -> None:
    present = Package(ident="s/s/2.0/20260101000000", overlap=True, user="hab")
    newer = replace(present, ident="s/s/2.0/20260102000000")
    assert desired_state.can_overlap(present, newer)
    assert desired_state.can_overlap(present, None)
    for other in ({"ident": "s/s/1.0/20260102000000"}, {"user": "root"}, {"overlap": False}):
        assert not desired_state.can_overlap(present, replace(newer, **other))
    assert not desired_state.can_overlap(replace(present, reconfigures=True), None)


def test_configuration_follows_domains_and_hosts_and_then_stays() -> None:
    project = Project(name="s", hosts=ONE, domains=("s.org", "*.s.org"))
    first = desired_state.build_config_changes(project, PACKAGE, {}, {8000, 8001})
    allowed = {"ALLOWED_HOSTS": "s.org,.s.org,localhost,127.0.0.1"}
    assert first == {
        "web": {"domains": ["s.org", "*.s.org"]},
        "port": 8002,
        "host": "127.0.0.1",
        "env": allowed,
    }
    assert desired_state.build_config_changes(project, PACKAGE, first, ()) == {}
    grown = desired_state.build_config_changes(
        Project(name="s", hosts=TWO, domains=("t.org",)), PACKAGE, first, ()
    )
    assert (grown["host"], grown["env"]) == (
        "0.0.0.0",
        {"ALLOWED_HOSTS": "t.org,localhost,127.0.0.1"},
    )


def test_only_other_binds_and_another_address_need_a_restart_of_all_hosts() -> None:
    redis = ["redis:s-redis.default"]
    assert (
        desired_state.find_restart_reason([redis, redis], redis, {"web": {}})
        == desired_state.find_restart_reason([], redis, {"host": "0.0.0.0"})
        == ""
    )
    assert (
        desired_state.find_restart_reason([redis, []], redis, {})
        == "its backing services have changed"
    )
    assert (
        desired_state.find_restart_reason([[]], [], {"host": "0.0.0.0"})
        == "its listen address changes to 0.0.0.0"
    )


def test_what_a_person_has_set_stays() -> None:
    applied = {"host": "10.0.0.1", "env": {"ALLOWED_HOSTS": "*"}}
    assert set(
        desired_state.build_config_changes(
            Project(name="s", hosts=ONE, domains=("s.org",)), PACKAGE, applied, {80}
        )
    ) == {"web"}


@pytest.mark.parametrize(
    ("data", "settings", "advice"),
    [
        (["app/db.sqlite3"], {}, "--database postgresql"),
        (["app/db.sqlite3", "app/uploads/"], {"database": "postgresql"}, "object store"),
        (["app/db.sqlite3"], {"database": "postgresql"}, ""),
        (["app/cache/"], {"allows_separate_data": True}, ""),
    ],
)
def test_files_are_on_one_host(data: list[str], settings: dict, advice: str) -> None:
    package = replace(PACKAGE, data=data)
    data_rules.reject_split_data(Project(name="s", hosts=ONE, **settings), package)
    try:
        data_rules.reject_split_data(Project(name="s", hosts=TWO, **settings), package)
        said = ""
    except ConflictError as error:
        said = error.next
    assert advice in said
    assert bool(said) is bool(advice)


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ("systemd ", "is not a Linux host with systemd"),
        ("ports 0016 01BB", "port 443"),
        ("root /srv/stead", "root directory /srv/stead"),
        ("services web", "other than the systemd unit"),
        ("free 1000 4096", "3 MiB of free disk space"),
    ],
)
def test_a_host_that_does_not_fit_is_refused(more: str, said: str) -> None:
    preflight.check_host_requirements(
        ONE[0], preflight.Survey.parse(FRESH), runs_services=True, web=True
    )
    with pytest.raises(SteadError, match=said):
        preflight.check_host_requirements(
            ONE[0],
            preflight.Survey.parse(f"{FRESH}stead-survey {more}\n"),
            runs_services=True,
            web=True,
        )


def test_only_what_exists_needs_consent() -> None:
    def changes(more: str) -> str:
        return "".join(
            preflight.describe_changes(preflight.Survey.parse(f"{FRESH}stead-survey {more}\n"), "2")
        )

    assert changes("") == changes("release 2") == changes("release 3") == ""
    assert changes("release 1").startswith("upgrade Stead")
    assert changes("program /opt/stead/bin/stead").startswith("replace the installed Stead")


def test_stored_options_become_those_of_a_request() -> None:
    project = Project(name="s", domains=("s.org",), limits={"cpu": "2"}, instances={"worker": 3})
    stored = [
        "--max-unavailable=9",
        *desired_state.build_load_options(project),
        "--limit=memory=",
        "--bind=",
        "--name=s",
    ]
    policy = {"min_healthy_time": "10s", "max_unavailable": "1", "traffic_check": "errors"}
    assert desired_state.read_load_options(stored) == LoadOptions(
        name="s",
        jobs="once",
        strategy="rolling",
        policy=policy,
        warm_up_s=7,
        binds=[""],
        limits=["cpu=2", "memory="],
        instances=["worker=3"],
    )
