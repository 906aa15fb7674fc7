"""Tests for parsing conda dependencies and mapping Habitat's `core` packages to them."""

import pytest

from builder.conda.core.environment import Request, iter_spec_lists, list_requests, list_specs
from builder.conda.core.habitat_names import EQUIVALENTS, find_equivalents
from builder.plan.conda_dependency import CondaDependency
from hart.ident import Ident
from hart.target import Target
from steadlib.errors import FormatError


@pytest.mark.parametrize(
    ("text", "specs"),
    [
        ("conda:llama.cpp", ["llama.cpp *"]),
        ("conda:ImageMagick/7", ["imagemagick 7.*"]),
        ("conda:tzdata/2026c", ["tzdata 2026c.*"]),
        ("conda:python/3.12,3.10+", ["python 3.12.*", "python >=3.10"]),
        ("conda:python/3.10-3.12", ["python >=3.10,<3.13.0a0"]),
    ],
)
def test_versions_become_match_specifications(text, specs):
    assert list_specs(CondaDependency.parse(text)) == specs


@pytest.mark.parametrize("text", ["", "a/", "a=1", "a/>=1", "a/1/2", "other::a", "a/1,", "a/1..2+"])
def test_other_syntax_is_refused(text):
    with pytest.raises(FormatError):
        CondaDependency.parse(f"conda:{text}")


def test_a_cxx_compiler_adds_its_library_to_the_runtime_dependencies():
    """In a cross-build, the compiler runs on x86, and its library runs on the ARM target."""
    arm, x86 = Target.AARCH64_LINUX, Target.X86_64_LINUX
    requests = list_requests(
        deps=[], build_deps=[CondaDependency("gxx")], target=arm, build_target=x86
    )
    assert [(request.target, request.requires) for request in requests] == [
        (arm, ("conda:libstdcxx",)),
        (x86, ("conda:gxx",)),
    ]


@pytest.mark.parametrize(
    ("ident", "equivalent"),
    [
        ("core/python39", "python/3.9"),
        ("core/ruby3_1", "ruby/3.1"),
        ("core/jre8", "openjdk/8"),
        ("core/go22", "go/1.22"),
        # The exact version is preferred, and any 8.x is the fallback.
        ("core/node/22", "nodejs/22"),
        ("core/node/8.9.0/20171108183302", "nodejs/8.9.0,8"),
        ("core/cacerts/2021.10.26", "ca-certificates"),
    ],
)
def test_a_core_name_keeps_its_version(ident, equivalent):
    assert find_equivalents(Ident.parse(ident)) == (CondaDependency.parse(equivalent),)


def test_only_the_core_origin_is_mapped():
    for name in EQUIVALENTS:
        assert find_equivalents(Ident("core", name)) is not None
        assert find_equivalents(Ident("acme", name)) is None


def test_virtualenv_is_solved_together_with_the_runtime_python():
    """A virtual environment links to the Python that created it, so hosts need that Python."""
    python, virtualenv, target = (
        CondaDependency("python"),
        CondaDependency("virtualenv"),
        Target.X86_64_LINUX,
    )
    (request,) = list_requests(
        deps=[python], build_deps=[virtualenv], target=target, build_target=target
    )
    assert request.dependencies == [python, virtualenv]


def test_many_alternatives_still_reach_the_versions_that_exist():
    requires = tuple(f"conda:tool{number}/1,1+" for number in range(8))
    request = Request(Target.X86_64_LINUX, "deps", requires)
    assert next(iter_spec_lists(request, absent={"tool0 1.*"}))[:2] == ["tool0 >=1", "tool1 1.*"]
    assert all(spec.endswith(">=1") for spec in list(iter_spec_lists(request))[-1])


@pytest.mark.parametrize(("name", "part"), [("python37", "libxcrypt"), ("mysql-client", "mysql")])
def test_a_replacement_includes_the_package_with_the_originals_headers(name, part):
    assert part in [package.name for package in find_equivalents(Ident("core", name))]
