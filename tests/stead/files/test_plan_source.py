"""The key `plan` of a service."""

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.files.plan_source import list_shipped_plans
from tests.support.errors import raises_error


def parse(file="fleet.toml", settings=None, **service):
    document = {
        "fleet": {"name": "shop"} if settings is None else settings,
        "hosts": {"localhost": ["web"]},
        "service": {"api": {"roles": ["web"], **service}},
    }
    return parse_fleet_file(document, str(file))


@pytest.mark.parametrize(("text", "path"), [("./api", "ops/api"), ("..", ""), (".", "ops")])
def test_a_directory_is_relative_to_the_file_and_need_not_exist(tmp_path, text, path):
    plan = parse(tmp_path / "ops/fleet.toml", plan=text).plans["api"]
    assert (plan.directory, plan.is_shipped) == (tmp_path / path, False)


def test_every_shipped_plan_has_its_files():
    assert {"nginx", "postgresql"} <= set(list_shipped_plans())
    for name in list_shipped_plans():
        plan = parse(plan=name).plans["api"]
        assert plan.is_shipped
        assert (plan.directory / "plan.toml").is_file()


@pytest.mark.parametrize(
    "service",
    [
        *(
            {"plan": plan}
            for plan in ("", "api", "postgres", "postgresql@9", 1, ["./api"], "./a\0b")
        ),
        {"plan": "./api", "ident": "t/api"},
        {"plan": "./api", "channel": "stable"},
        {"plan": "./api", "bldr_url": "https://depot.example.org"},
    ],
)
def test_a_bad_plan_is_refused_with_its_place(service):
    with raises_error("format", thing="fleet.toml [service.api]"):
        parse(**service)


@pytest.mark.parametrize("settings", [{}, {"name": "stead"}, {"name": "shop", "origin": "A b"}])
def test_a_plan_needs_a_valid_origin(settings):
    with raises_error("format", thing="fleet.toml [fleet]"):
        parse(settings=settings, plan="./api")


def test_a_variant_of_postgresql_is_built_like_that_of_a_project():
    plan = parse(plan="postgresql@17+pgvector").plans["api"]
    assert (plan.text, plan.is_included) == ("postgresql@17+vector", True)
    assert not parse(plan="postgresql").plans["api"].is_included
