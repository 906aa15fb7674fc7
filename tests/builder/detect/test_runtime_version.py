"""The runtime of an application, in the version that its own files name."""

from __future__ import annotations

from typing import Any

import pytest

from builder.detect.application import Application
from builder.detect.runtime_version import (
    build_runtime_dependency,
    read_java_requirement,
    read_pylock_version,
    read_python_requirements,
)
from builder.detect.version_requirement import convert_requirement


def application(**texts: str) -> Application:
    files = {name.replace("__", "/").replace("_dot_", "."): text for name, text in texts.items()}
    return Application(name="shop", files=tuple(files), texts=files)


@pytest.mark.parametrize(
    ("written", "accepts"),
    [
        (">=18", "18+"),
        ("18.x", "18"),
        ("^20.9.0 || >=22", "20.9.0-20,22+"),
        ("~20.1.3", "20.1.3-20.1"),
        (">=18 <21", "18-20"),
        (">=3.10,<3.13", "3.10-3.12"),
        (">=3.10,<4.0", "3.10-3"),
        ("~=3.11", "3.11-3"),
        ("==3.11.*", "3.11"),
        ("18 - 20", "18-20"),
        ("*", ""),
    ],
)
def test_conditions_of_package_managers_become_versions(written: str, accepts: str) -> None:
    """Of npm, Python and Composer."""
    assert convert_requirement(written) == accepts


@pytest.mark.parametrize(
    ("files", "said", "wanted"),
    [
        ({}, None, "conda:nodejs/24"),
        ({"_dot_nvmrc": "v20.11.0\n"}, ">=18", "conda:nodejs/20.11.0,20,18+"),
        ({"_dot_nvmrc": "lts/iron\n"}, None, "conda:nodejs/20"),
        ({"_dot_nvmrc": "lts/*\n"}, ">=18", "conda:nodejs/24"),
        ({"_dot_tool-versions": "python 3.12.1\nnodejs 22.1.0\n"}, None, "conda:nodejs/22.1.0,22"),
        ({"Dockerfile": "FROM node:20-alpine AS build\nFROM nginx\n"}, None, "conda:nodejs/20"),
        ({"Dockerfile": "FROM node:lts-alpine3.18\n"}, None, "conda:nodejs/24"),
    ],
)
def test_what_runs_the_application_comes_before_what_it_accepts(
    files: dict[str, str], said: str | None, wanted: str
) -> None:
    """Files of version managers, then the image, then package.json."""
    assert build_runtime_dependency("node", [application(**files)], said) == wanted


def test_the_workspace_names_the_version_for_its_members() -> None:
    """Its own file is the one that the members share."""
    assert (
        build_runtime_dependency("node", [application(), None, application(_dot_nvmrc="22")])
        == "conda:nodejs/22"
    )


def test_patch_releases_of_python_and_java_do_not_count() -> None:
    """A host that has a newer one needs no other."""
    project = {"project": {"requires-python": ">=3.10"}}
    assert (
        build_runtime_dependency(
            "python",
            [application(**{"_dot_python-version": "3.12.1"})],
            *read_python_requirements(project, {}),
        )
        == "conda:python/3.12,3.10+"
    )
    assert (
        build_runtime_dependency(
            "java", [application()], read_java_requirement("<java.version>1.8</java.version>")
        )
        == "conda:openjdk/8,8+"
    )
    assert (
        build_runtime_dependency(
            "java",
            [application()],
            read_java_requirement("languageVersion = JavaLanguageVersion.of(21)"),
        )
        == "conda:openjdk/21,21+"
    )


@pytest.mark.parametrize(
    ("packages", "version"),
    [
        (
            [
                {"wheels": [{"name": "a-1-py3-none-any.whl"}]},
                {"wheels": [{"name": "cffi-2.1-cp312-cp312-manylinux_2_17_x86_64.whl"}]},
            ],
            "3.12",
        ),
        (
            [
                {
                    "wheels": [
                        {"url": "https://example.com/cffi-2.1-cp313-cp313t-macosx_11_0_arm64.whl"}
                    ]
                }
            ],
            "3.13",
        ),
        (
            [
                {"wheels": [{"name": "argon2-1-cp39-abi3-manylinux_2_17_x86_64.whl"}]},
                {"sdist": {"name": "a-1.tar.gz"}},
            ],
            "",
        ),
        (
            [
                {
                    "wheels": [
                        {"name": f"cffi-2-cp3{minor}-cp3{minor}-win32.whl"} for minor in (11, 12)
                    ],
                    "sdist": {},
                }
            ],
            "",
        ),
    ],
)
def test_packages_that_are_locked_for_one_python_run_with_that(
    packages: list[dict[str, Any]], version: str
) -> None:
    """pip locks only for the version that runs it, while uv locks for all."""
    assert read_pylock_version(packages) == version
