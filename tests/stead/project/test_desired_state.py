"""Tests of deriving service options and configuration from stead.toml, and of host checks.

Overlap means that the old instance keeps serving while the new one warms up. A survey is the output
of the script that inspects a host before a deployment.
"""

import pytest
from msgspec.structs import replace

from stead.files.project_file import Project
from stead.hosts import preflight
from stead.hosts.login import Login
from stead.project import data_rules, desired_state
from stead.project.agent_protocol.replies import Package
from stead.project.stored_options import read_options
from steadlib.errors import ConflictError, SteadError
from supervisor.model.messages.service import LoadOptions
from tests.support.project_options import build_options, change_spec

ONE_HOST, TWO_HOSTS = (Login.parse("a"),), (Login.parse("a"), Login.parse("b"))
PACKAGE = Package(
    exports={"port": "port"},
    defaults={"port": 8000, "host": "0.0.0.0"},
    variables=["ALLOWED_HOSTS"],
)
# Ports are hexadecimal (0016 is SSH), and free space is a block count and a block size.
FRESH_HOST_SURVEY = "Welcome!\n" + "".join(
    f"stead-survey {line}\n"
    for line in ("system Linux", "systemd /run", "ports 0016", "free 999999 4096")
)


def test_removed_limits_and_instance_counts_are_reset() -> None:
    before = build_options(
        Project(
            name="s",
            limits={"memory": "1GiB", "cpu": "1"},
            service_settings={"instances": {"worker": 2}},
        )
    )
    now = build_options(Project(name="s", limits={"cpu": "2"}))
    spec = change_spec(before, now)
    assert (spec.limits, spec.instances) == ({"cpu": 2}, {})


def test_hosts_are_updated_together_only_if_all_support_overlap() -> None:
    project = Project(name="s", domains=("s.org",))
    # The warm-up is 70% of the default health-check period of 10 s.
    assert build_options(project).warm_up_s == 7
    assert desired_state.choose_rollout_options(project, overlaps=[True] * 3) == {
        "max_unavailable": "3",
        "min_healthy_time": "10.000s",
        "count_warm_up": True,
    }
    assert (
        desired_state.choose_rollout_options(project, overlaps=[True, False, True])
        == desired_state.choose_rollout_options(project, overlaps=[])
        == {}
    )
    assert (
        desired_state.choose_rollout_options(
            Project(name="s", rollout_batch_size=1), overlaps=[True] * 3
        )["max_unavailable"]
        == "1"
    )


def test_overlap_requires_restart_or_newer_release_with_same_user() -> None:
    current = Package(ident="s/s/2.0/20260101000000", overlap=True, user="hab")
    newer = replace(current, ident="s/s/2.0/20260102000000")
    assert desired_state.can_overlap(current, newer)
    # None stands for a restart of the same release.
    assert desired_state.can_overlap(current, None)
    for other in ({"ident": "s/s/1.0/20260102000000"}, {"user": "root"}, {"overlap": False}):
        assert not desired_state.can_overlap(current, replace(newer, **other))
    assert not desired_state.can_overlap(replace(current, reconfigures=True), None)


def test_configuration_is_derived_from_domains_and_hosts_idempotently() -> None:
    project = Project(name="s", hosts=ONE_HOST, domains=("s.org", "*.s.org"))
    first = desired_state.build_config_changes(
        project, PACKAGE, applied={}, taken_ports={8000, 8001}
    )
    allowed = {"ALLOWED_HOSTS": "s.org,.s.org,localhost,127.0.0.1"}
    assert first == {
        "web": {"domains": ["s.org", "*.s.org"]},
        "port": 8002,
        "host": "127.0.0.1",
        "env": allowed,
    }
    assert desired_state.build_config_changes(project, PACKAGE, applied=first, taken_ports=()) == {}
    two_host_config = desired_state.build_config_changes(
        Project(name="s", hosts=TWO_HOSTS, domains=("t.org",)),
        PACKAGE,
        applied=first,
        taken_ports=(),
    )
    assert (two_host_config["host"], two_host_config["env"]) == (
        "0.0.0.0",
        {"ALLOWED_HOSTS": "t.org,localhost,127.0.0.1"},
    )


def test_only_changed_dependencies_or_listen_address_require_full_restart() -> None:
    """The arguments are each host's current dependencies, the new ones, and the changed
    settings.
    """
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


def test_values_set_by_user_are_preserved() -> None:
    applied = {"host": "10.0.0.1", "env": {"ALLOWED_HOSTS": "*"}}
    assert set(
        desired_state.build_config_changes(
            Project(name="s", hosts=ONE_HOST, domains=("s.org",)),
            PACKAGE,
            applied,
            taken_ports={80},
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
def test_application_with_local_data_is_limited_to_one_host(
    data: list[str], settings: dict, advice: str
) -> None:
    package = replace(PACKAGE, data=data)
    data_rules.reject_split_data(Project(name="s", hosts=ONE_HOST, **settings), package)
    try:
        data_rules.reject_split_data(Project(name="s", hosts=TWO_HOSTS, **settings), package)
        message = ""
    except ConflictError as error:
        message = error.next  # This is the suggested next step.
    if advice:
        assert advice in message
    else:
        assert message == ""


@pytest.mark.parametrize(
    ("survey_line", "message"),
    [
        ("systemd ", "is not a Linux host with systemd"),
        ("machine armv7l", "armv7l"),
        ("ports 0016 01BB", "port 443"),
        ("root /srv/stead", "root directory /srv/stead"),
        ("services web", "other than the systemd unit"),
        ("free 1000 4096", "3 MiB of free disk space"),
    ],
)
def test_unsuitable_host_is_rejected(survey_line: str, message: str) -> None:
    preflight.check_host_requirements(
        ONE_HOST[0], preflight.Survey.parse(FRESH_HOST_SURVEY), runs_services=True, web=True
    )
    with pytest.raises(SteadError, match=message):
        preflight.check_host_requirements(
            ONE_HOST[0],
            preflight.Survey.parse(f"{FRESH_HOST_SURVEY}stead-survey {survey_line}\n"),
            runs_services=True,
            web=True,
        )


def test_only_changes_to_existing_installation_need_confirmation() -> None:
    def describe_changes(survey_line: str) -> str:
        return "".join(
            preflight.describe_changes(
                preflight.Survey.parse(f"{FRESH_HOST_SURVEY}stead-survey {survey_line}\n"),
                release="2",
            )
        )

    assert (
        describe_changes("") == describe_changes("release 2") == describe_changes("release 3") == ""
    )
    assert describe_changes("release 1").startswith("upgrade Stead")
    assert describe_changes("program /opt/stead/bin/stead").startswith(
        "replace the installed Stead"
    )


def test_the_last_stored_value_wins_and_lists_keep_every_value() -> None:
    stored = ["--max-unavailable=9", "--limit=cpu=2", "--max-unavailable=1", "--limit=memory="]
    assert read_options([*stored, "--bind=", "--name=s"]) == LoadOptions(
        name="s", policy={"max_unavailable": "1"}, binds=[""], limits=["cpu=2", "memory="]
    )
