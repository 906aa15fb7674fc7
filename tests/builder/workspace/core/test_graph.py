"""Tests for the dependency graph of the plans that `stead pkg build --all` builds."""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.workspace.core.graph import (
    WorkspacePlan,
    build_dependency_graph,
    find_affected_plans,
    find_cycles,
    find_dependents,
)
from hart.ident import Ident
from steadlib.errors import PlanError
from tests.support.errors import raises_error


def make_plan(name: str, *dependencies: str, text: str = "") -> WorkspacePlan:
    ident = Ident.parse(f"acme/{name}" if "/" in name else f"acme/{name}/1")
    folder = Path("/w") / ident.name
    return WorkspacePlan(
        ident=ident,
        file=f"{ident.name}/plan.toml",
        context=folder,
        text=text,
        dependencies=tuple(map(Ident.parse, dependencies)),
        inputs=(folder,),
    )


def describe_graph(*plans: WorkspacePlan) -> dict[str, list[str]]:
    return {
        f"{ident.name}/{ident.version}": [f"{need.name}/{need.version}" for need in needs]
        for ident, needs in build_dependency_graph(plans).items()
    }


def test_dependency_resolves_to_the_newest_matching_plan() -> None:
    """Dependencies without a matching plan are external, and add no edge."""
    plans = [
        make_plan("lib/1.9"),
        make_plan("lib/1.10"),
        make_plan("a", "acme/lib", "core/gcc"),
        make_plan("b", "acme/lib/1.9"),
        make_plan("c", "acme/lib/3"),
    ]
    assert describe_graph(*plans) == {
        "lib/1.9": [],
        "lib/1.10": [],
        "a/1": ["lib/1.10"],
        "b/1": ["lib/1.9"],
        "c/1": [],
    }


def test_exact_release_and_self_dependencies_add_no_edge() -> None:
    """For example, a compiler is built with its own previous release."""
    assert describe_graph(
        make_plan("gcc", "acme/gcc"), make_plan("a", "acme/gcc/1/20260101000000")
    ) == {
        "gcc/1": [],
        "a/1": [],
    }


def test_a_version_that_is_computed_satisfies_every_dependency() -> None:
    """The version is unknown until the plan's pkg_version function runs during the build."""
    assert describe_graph(make_plan("lib/0.version-not-set-yet"), make_plan("a", "acme/lib/4"))[
        "a/1"
    ] == ["lib/0.version-not-set-yet"]


def test_two_plans_of_one_package_are_refused() -> None:
    with raises_error("plan", thing="package acme/a/1"):
        build_dependency_graph([make_plan("a"), make_plan("a")])


def test_cycle_is_reported_with_the_line_of_each_dependency() -> None:
    """Comments that mention the package are skipped."""
    first = make_plan(
        "a", "acme/b", text='# acme/b\ndeps = [\n  "acme/b-tools",\n  "acme/b", # acme/b\n]\n'
    )
    with pytest.raises(PlanError) as caught:
        build_dependency_graph(
            [
                first,
                make_plan("b", "acme/c/1"),
                make_plan("c", "acme/a", text="deps=(acme/a)"),
                make_plan("d", "acme/a"),
                make_plan("e"),
            ]
        )
    assert caught.value.cause.splitlines() == [
        "depend on each other",
        "  acme/a → acme/b → acme/c → acme/a",
        "    a/plan.toml:4 depends on acme/b",
        "    b/plan.toml depends on acme/c/1",
        "    c/plan.toml:1 depends on acme/a",
    ]


def test_all_cycles_are_found_at_once() -> None:
    a, b, c, d = (Ident("acme", name) for name in "abcd")
    assert find_cycles({a: [b], b: [a], c: [d], d: [c, a]}) == [(a, b), (c, d)]


def test_changed_file_affects_its_plan_and_all_dependents() -> None:
    """A changed file affects the plan whose directory contains it."""
    plans = [make_plan("a"), make_plan("b", "acme/a"), make_plan("c", "acme/b"), make_plan("d")]
    changed = find_affected_plans(plans, {Path("/w/a/src/x.c"), Path("/w/README")})
    assert {ident.name for ident in changed} == {"a"}
    assert {ident.name for ident in find_dependents(build_dependency_graph(plans), changed)} == {
        "a",
        "b",
        "c",
    }
    # Git reports a changed submodule as a directory, which affects all four plans inside it.
    assert len(find_affected_plans(plans, {Path("/w")})) == 4
