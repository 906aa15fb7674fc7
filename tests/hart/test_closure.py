"""Tests for ordering transitive dependencies ("tdeps") and building the runtime environment."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from hart.closure import environment, merge_tdeps, runtime_environment, runtime_path, transitive
from hart.ident import Ident
from tests.support.packages.building import ident, metadata

A, B, C, D = (ident(name) for name in "abcd")


def test_a_repeated_package_moves_to_the_end() -> None:
    """A dependency must come after every package that needs it."""
    # Each pair is a direct dependency and its own tdeps.
    assert merge_tdeps([(A, [C, D]), (B, [C]), (C, [])]) == (A, B, D, C)
    assert merge_tdeps([]) == ()


def test_transitive_dependencies_are_computed_from_metadata() -> None:
    assert transitive([metadata(A, tdeps=[C]), metadata(C)]) == (A, C)


GRAPHS = st.lists(st.sets(st.integers(0, 7), max_size=3), min_size=8, max_size=8)


@given(GRAPHS)
def test_reversed_tdeps_are_a_valid_install_order(edges: list[set[int]]) -> None:
    """In any acyclic graph, each package is listed before its dependencies."""
    idents = [Ident("acme", f"p{number}", "1", "20260102030405") for number in range(8)]
    tdeps: dict[Ident, tuple[Ident, ...]] = {}
    for number, needed in enumerate(edges):
        direct = [idents[other] for other in sorted(needed) if other < number]
        tdeps[idents[number]] = merge_tdeps((dep, tdeps[dep]) for dep in direct)
    for order in tdeps.values():
        assert len(set(order)) == len(order)
        for position, member in enumerate(order):
            assert all(order.index(dependency) > position for dependency in tdeps[member])


def test_runtime_path_lists_own_then_direct_then_transitive_directories() -> None:
    """Only the first occurrence of a directory is kept."""
    b, c = metadata(B, path=("/b",)), metadata(C, path=("/c", "/shared"))
    assert runtime_path(["/own", "/shared"], direct=[b], tdeps=[b, c]) == (
        "/own",
        "/shared",
        "/b",
        "/c",
    )


def test_package_environment_overrides_the_inherited_one() -> None:
    """There are two exceptions: PATH is prepended, and an inherited SSL_CERT_FILE is kept."""
    web = metadata(
        A,
        runtime_path=("/a/bin", "/b/bin"),
        runtime_environment={"X": "1", "PATH": "/legacy", "SSL_CERT_FILE": "/pkg"},
    )
    assert runtime_environment(web) == {"PATH": "/a/bin:/b/bin", "SSL_CERT_FILE": "/pkg", "X": "1"}
    assert environment(web, {"PATH": "/usr/bin", "X": "0", "HOME": "/root"}) == {
        "PATH": "/a/bin:/b/bin:/usr/bin",
        "X": "1",
        "HOME": "/root",
        "SSL_CERT_FILE": "/pkg",
    }
    assert environment(web, {"SSL_CERT_FILE": "/site"})["SSL_CERT_FILE"] == "/site"
    assert environment(web, {"PATH": ""})["PATH"] == "/a/bin:/b/bin"
    assert environment(replace(web, runtime_path=()), {"PATH": "/usr/bin"})["PATH"] == "/usr/bin"
