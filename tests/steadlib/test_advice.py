"""A fleet's advice becomes advice that works in a project's directory."""

import pytest

from steadlib.advice import adapt_for_project

STAGING_CASES = [
    ("stead apply fleet.toml", "stead up --env staging"),
    ("try again: stead apply --retry", "try again: stead up --env staging"),
    ("stead apply --rebuild shop-staging", "stead up --env staging"),
    ("stead fleet status --check", "stead status --env staging"),
    (
        "stead logs shop-staging; then stead apply",
        "stead logs --env staging; then stead up --env staging",
    ),
    ("stead logs web-server", "stead logs --web-server --env staging"),
    (
        "stead logs shop-staging-redis",
        "stead --on HOST svc logs shop-staging-redis --env staging",
    ),
    ("stead --on web1 why shop-staging", "stead --on web1 why shop-staging --env staging"),
    ("stead rollout rollback shop-staging.default", "stead rollback --env staging"),
    ("stead backup --service shop-staging-redis", "stead backup --env staging"),
    ("stead maintenance off --service shop-staging", "stead maintenance off --env staging"),
    (
        "set check-home-page = false in [service.shop-staging]",
        "set check-home-page = false in stead.toml",
    ),
]
UNCHANGED = [
    "stead restore --host root@web1 --env staging",
    "ssh web1 sudo stead doctor",
    "stead sup upgrade",
    "stead upgrade",
    "edit fleet.toml, and run stead apply",
]


@pytest.mark.parametrize(("advice", "expected"), STAGING_CASES)
def test_advice_names_the_commands_and_the_environment_of_a_project(advice, expected):
    assert adapt_for_project(advice, "shop-staging", "staging") == expected
    assert adapt_for_project(expected, "shop-staging", "staging") == expected


@pytest.mark.parametrize("advice", UNCHANGED)
def test_a_command_that_has_its_environment_or_runs_on_a_host_stays(advice):
    assert adapt_for_project(advice, "shop-staging", "staging") == advice


def test_production_needs_no_option():
    assert (
        adapt_for_project("stead logs shop; then stead apply", "shop", "")
        == "stead logs; then stead up"
    )


def test_only_the_mark_of_an_ssh_alias_is_removed():
    text = "@web1, root@web1, @daily and @web1/package"
    adapted = adapt_for_project(text, "shop", "", entries=["@web1", "root@web2"])
    assert adapted == text.removeprefix("@")
