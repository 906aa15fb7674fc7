"""Tests for parsing uv.lock, poetry.lock, pylock.toml and requirements.txt."""

from __future__ import annotations

import tomllib
from contextlib import nullcontext
from textwrap import dedent
from typing import Any

import pytest
from msgspec.structs import replace

from builder.source.lock_files import python
from builder.source.lock_files.python_formats import poetry, pylock, requirements, uv
from builder.source.lock_files.python_formats.package import LockedPackage, PackageSelector
from builder.source.scheme import FetchContext
from builder.steps.pin import needs_locking
from steadlib.errors import PlanError

LINUX = {
    "implementation_name": "cpython",
    "implementation_version": "3.11.7",
    "os_name": "posix",
    "platform_machine": "x86_64",
    "platform_system": "Linux",
    "platform_release": "",
    "platform_version": "",
    "python_full_version": "3.11.7",
    "sys_platform": "linux",
    "platform_python_implementation": "CPython",
    "python_version": "3.11",
}
A, B, C = "sha256:" + "a" * 64, "sha256:" + "b" * 64, "sha256:" + "c" * 64


def make_selector(*, extras: str = "", groups: str = "", **environment: str) -> PackageSelector:
    return PackageSelector(
        environment=LINUX | environment,
        extras=frozenset(extras.split()),
        groups=frozenset(groups.split()),
    )


def format_packages(packages: list[LockedPackage]) -> str:
    return " ".join(map(str, packages))


def parse_toml(text: str) -> dict[str, Any]:
    return tomllib.loads(dedent(text))


UV = parse_toml(
    """
    version = 1
    requires-python = ">=3.11"
    [[package]]
    name = "click"
    version = "8.5.1"
    source = { registry = "https://example.org/simple" }
    dependencies = [{ name = "colorama", marker = "sys_platform == 'win32'" }]
    sdist = { url = "https://example.org/click-8.5.1.tar.gz", hash = "sha256:a" }
    wheels = [{ url = "https://example.org/click-8.5.1-py3-none-any.whl", hash = "sha256:b" }]
    [[package]]
    name = "colorama"
    version = "0.4.6"
    source = { registry = "https://example.org/simple" }
    [[package]]
    name = "iniconfig"
    version = "2.3.1"
    source = { registry = "https://example.org/simple" }
    [[package]]
    name = "numpy"
    version = "1.26.0"
    source = { registry = "https://example.org/simple" }
    [[package]]
    name = "numpy"
    version = "2.3.0"
    source = { registry = "https://example.org/simple" }
    [[package]]
    name = "torch"
    version = "2.0"
    source = { registry = "https://example.org/simple" }
    optional-dependencies.cuda = [{ name = "click" }]
    [[package]]
    name = "shop"
    version = "1.0"
    source = { editable = "." }
    dependencies = [
        { name = "numpy", version = "1.26.0", marker = "python_full_version < '3.12'" },
        { name = "numpy", version = "2.3.0", marker = "python_full_version >= '3.12'" },
    ]
    [package.optional-dependencies]
    all = [{ name = "shop", extra = ["fast"] }]
    fast = [{ name = "torch", extra = ["cuda"], marker = "extra == 'extra-4-shop-fast'" }]
    [package.dev-dependencies]
    dev = [{ name = "iniconfig" }]
    """
)


def test_uv_workspace_member_gets_its_transitive_dependencies() -> None:
    """Other members contribute their dependencies, but are not fetched from an index."""
    lock = parse_toml(
        """
        version = 1
        package = [
          { name = "api", source = { virtual = "packages/api" }, dependencies = [{ name = "common" }] },
          { name = "common", source = { editable = "packages/common" }, dependencies = [{ name = "click" }] },
          { name = "click", version = "8.5.1", source = { registry = "https://example.org/simple" } },
          { name = "top", source = { virtual = "." }, dependencies = [{ name = "ruff" }] },
          { name = "ruff", version = "0.12", source = { registry = "https://example.org/simple" } },
        ]
        """  # noqa: E501
    )
    assert format_packages(uv.read(lock, make_selector())) == "ruff==0.12"
    assert (
        format_packages(uv.read(lock, replace(make_selector(), member="packages/api")))
        == "click==8.5.1"
    )
    with pytest.raises(PlanError, match="has no workspace member 'api'") as caught:
        uv.read(lock, replace(make_selector(), member="api"))
    assert "packages/api" in caught.value.next


def test_uv_packages_are_selected_by_markers_extras_and_groups() -> None:
    """The application itself is never selected."""
    assert format_packages(uv.read(UV, make_selector())) == "numpy==1.26.0"
    assert (
        format_packages(uv.read(UV, make_selector(python_full_version="3.12.1"))) == "numpy==2.3.0"
    )
    assert (
        format_packages(uv.read(UV, make_selector(groups="dev")))
        == "iniconfig==2.3.1 numpy==1.26.0"
    )
    assert (
        format_packages(uv.read(UV, make_selector(extras="fast")))
        == "click==8.5.1 numpy==1.26.0 torch==2.0"
    )
    assert uv.read(UV, make_selector(extras="fast"))[0].hashes == ("sha256:b", "sha256:a")


def test_unknown_extra_or_incompatible_python_is_rejected() -> None:
    with pytest.raises(PlanError, match="no extra 'quick'") as caught:
        uv.read(UV, make_selector(extras="quick"))
    assert caught.value.next == "use one of: all, fast"
    with pytest.raises(
        PlanError, match=r"requires Python >=3.11, but the build uses Python 3.10.2"
    ):
        uv.read(UV, make_selector(python_full_version="3.10.2"))


def test_poetry_lock_is_read_by_groups_and_markers() -> None:
    """A package has either a single marker or one marker per group."""
    lock = parse_toml(
        """
        [[package]]
        name = "Redis"
        version = "8.2.1"
        groups = ["main", "dev"]
        markers = {main = "sys_platform == \\"win32\\""}
        files = [{file = "redis-8.2.1-py3-none-any.whl", hash = "sha256:a"}]
        [[package]]
        name = "click"
        version = "8.5.1"
        groups = ["main"]
        optional = true
        markers = "extra == \\"fast\\""
        [[package]]
        name = "own"
        version = "1"
        groups = ["main"]
        [package.source]
        type = "git"
        url = "https://example.org/own.git"
        [extras]
        fast = ["click"]
        [metadata]
        python-versions = "^3.11"
        """
    )
    assert format_packages(poetry.read(lock, make_selector(), {})) == "own"
    assert (
        poetry.read(lock, make_selector(), {})[0].source_description
        == "the repository https://example.org/own.git"
    )
    assert (
        format_packages(poetry.read(lock, make_selector(extras="fast", groups="dev"), {}))
        == "redis==8.2.1 click==8.5.1 own"
    )


def test_poetry_1_lock_is_filtered_using_pyproject() -> None:
    """A Poetry 1 lock file does not record which packages are development dependencies."""
    lock = parse_toml(
        """
        [[package]]
        name = "uvicorn"
        version = "0.30.0"
        [package.dependencies]
        click = ">=7.0"
        colorama = {version = ">=0.4", optional = true, markers = "sys_platform == \\"win32\\" and extra == \\"standard\\""}
        httptools = {version = ">=0.5.0", optional = true, markers = "extra == \\"standard\\""}
        [[package]]
        name = "click"
        version = "8.1.0"
        [[package]]
        name = "colorama"
        version = "0.4.6"
        [[package]]
        name = "httptools"
        version = "0.6.0"
        [[package]]
        name = "pytest"
        version = "8.0"
        [[package]]
        name = "psycopg2"
        version = "2.9"
        [extras]
        database = ["psycopg2"]
        """  # noqa: E501
    )
    project = parse_toml(
        """
        [tool.poetry.dependencies]
        python = "^3.11"
        uvicorn = {extras = ["standard"], version = "^0.30"}
        psycopg2 = {version = "^2", optional = true}
        [tool.poetry.group.dev.dependencies]
        pytest = "*"
        [tool.poetry.extras]
        database = ["psycopg2"]
        """
    )
    assert (
        format_packages(poetry.read(lock, make_selector(), project))
        == "uvicorn==0.30.0 click==8.1.0 httptools==0.6.0"
    )
    selector = make_selector(extras="database", groups="dev")
    assert format_packages(poetry.read(lock, selector, project)).endswith(
        "httptools==0.6.0 pytest==8.0 psycopg2==2.9"
    )


def test_pylock_is_read_with_its_markers() -> None:
    """In pylock markers, `extras` and `dependency_groups` are sets."""
    lock = parse_toml(
        f"""
        lock-version = "1.0"
        created-by = "test"
        packages = [
          {{ name = "click", version = "8.5.1", wheels = [
             {{ url = "https://example.org/click-8.5.1-py3-none-any.whl", hashes = {{ sha256 = "{A[7:]}" }} }}] }},
          {{ name = "six", version = "1.17.0", marker = "'old' in extras or 'dev' in dependency_groups", sdist =
             {{ name = "six-1.17.0.tar.gz", url = "https://example.org/six-1.17.0.tar.gz", hashes = {{ sha256 = "{B[7:]}" }} }} }},
          {{ name = "shop", directory = {{ path = ".", editable = true }} }},
        ]
        """.replace("\n             ", " ")  # noqa: E501
    )
    assert [package.requirement for package in pylock.read(lock, make_selector())] == [
        f"click==8.5.1 --hash={A}"
    ]
    assert (
        format_packages(pylock.read(lock, make_selector(groups="dev")))
        == "click==8.5.1 six==1.17.0"
    )
    with pytest.raises(PlanError, match="is not valid"):
        pylock.read({"lock-version": "1.0"}, make_selector())


PDM = parse_toml(
    f"""
    lock-version = "1.0"
    environments = ['python_version >= "3.11"']
    extras = ["fast"]
    dependency-groups = ["default", "dev"]
    default-groups = ["default"]
    created-by = "pdm"
    [[packages]]
    name = "idna"
    version = "3.22"
    sdist = {{ name = "idna-3.22.tar.gz", url = "https://example.org/idna-3.22.tar.gz", hashes = {{ sha256 = "{A[7:]}" }} }}
    marker = '"default" in dependency_groups'
    [[packages]]
    name = "iniconfig"
    version = "2.3.1"
    sdist = {{ name = "iniconfig-2.3.1.tar.gz", url = "https://example.org/iniconfig-2.3.1.tar.gz", hashes = {{ sha256 = "{B[7:]}" }} }}
    marker = '"dev" in dependency_groups'
    [[packages]]
    name = "six"
    version = "1.17.0"
    sdist = {{ name = "six-1.17.0.tar.gz", url = "https://example.org/six-1.17.0.tar.gz", hashes = {{ sha256 = "{C[7:]}" }} }}
    marker = '"fast" in extras'
    """  # noqa: E501
)


def test_pylock_default_groups_are_always_selected() -> None:
    """PDM writes the main dependencies into a default group."""
    assert format_packages(pylock.read(PDM, make_selector())) == "idna==3.22"
    assert (
        format_packages(pylock.read(PDM, make_selector(groups="dev", extras="fast")))
        == "idna==3.22 iniconfig==2.3.1 six==1.17.0"
    )
    with pytest.raises(PlanError, match="has no group 'test'"):
        pylock.read(PDM, make_selector(groups="test"))


def test_a_pylock_for_other_systems_or_without_a_chosen_package_is_refused() -> None:
    """Either case would produce a package without its dependencies."""
    with pytest.raises(PlanError, match='supports only other platforms: sys_platform == "win32"'):
        pylock.read(PDM | {"environments": ['sys_platform == "win32"']}, make_selector())
    with pytest.raises(PlanError, match="none of its 3 packages is selected") as caught:
        pylock.read(PDM | {"default-groups": []}, make_selector())
    assert 'groups = ["default"]' in caught.value.next
    # An empty result is valid if the only package is for another platform.
    assert (
        pylock.read(
            PDM | {"packages": [PDM["packages"][0] | {"marker": 'sys_platform == "win32"'}]},
            make_selector(),
        )
        == []
    )


def test_requirements_are_read_as_pip_does() -> None:
    """The parser handles line continuations, comments, includes, markers and index options."""
    files = {
        "requirements.txt": f"""
            # by hand
            --index-url https://example.org/simple
            -r more/base.txt
            -e .
            Flask_Login[x]==1.0 ; sys_platform == "linux" \\
                --hash={A} \\
                --hash={B}   # via shop
            colorama==0.4.6 ; sys_platform == "win32" --hash={A}
            https://example.org/own-2.0-py3-none-any.whl#sha256={"c" * 64}
            other @ git+https://example.org/other.git@main
            loose>=1
            """,
        "more/base.txt": "-r ../last.txt\nclick==8.5.1 --hash sha256:1",
        "more/../last.txt": "six == 1.17.0",
    }
    parsed = requirements.read(
        "requirements.txt", lambda name: dedent(files[name]), make_selector()
    )
    assert parsed.options == ("--index-url https://example.org/simple",)
    assert parsed.included == ("more/base.txt", "more/../last.txt")
    assert [package.requirement for package in parsed.packages] == [
        f"flask-login==1.0 --hash={A} --hash={B}",
        f"own @ https://example.org/own-2.0-py3-none-any.whl --hash={C}",
        "other",
        "loose",
        "click==8.5.1 --hash=sha256:1",
        "six==1.17.0",
    ]
    for text, message in (
        ("click=8", "not a requirement: click=8"),
        ("--unknown x", "not supported: --unknown x"),
    ):
        with pytest.raises(PlanError, match=message):
            requirements.read("a", lambda _, text=text: text, make_selector())  # type: ignore[misc]


@pytest.mark.parametrize(
    ("files", "is_outdated"),
    [
        ({}, False),
        ({"requirements.txt": "Requests[socks]>=2  # HTTP\r\n./vendor\n"}, False),
        ({"requirements.txt": "requests\npywin32; os_name == 'nt'\n"}, False),
        ({"requirements.txt": "requests==2.31.0\n"}, True),
        ({"requirements.txt": "-r base.txt\n", "base.txt": "six\n"}, True),
        ({"pyproject.toml": 'project.dependencies = ["six"]'}, True),
        ({"pyproject.toml": "tool.ruff = {}", "requirements.txt": "six"}, True),
        (
            {"pyproject.toml": 'project.dependencies = ["requests"]', "requirements.txt": "six"},
            False,
        ),
    ],
)
def test_a_pylock_that_matches_no_manifest_is_refused_and_locked_again(
    tmp_path, files, is_outdated
):
    lock = tmp_path / "pylock.toml"
    lock.write_text('[[packages]]\nname = "requests"\nversion = "2.28.1"\n')
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert needs_locking(lock) is is_outdated
    with pytest.raises(PlanError) if is_outdated else nullcontext():
        python.inputs(lock, FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={}))
