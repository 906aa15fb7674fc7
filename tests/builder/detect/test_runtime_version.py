"""Tests for choosing a runtime version from an application's files.

In Stead's version syntax, `18+` is a minimum, `18-20` is a range, and commas separate alternatives
in order of preference.
"""

from __future__ import annotations

from typing import Any

import pytest

from builder.detect.application import Application
from builder.detect.runtime_version import (
    build_runtime_dependency,
    convert_requirement,
    read_java_requirement,
    read_pylock_version,
    read_python_requirements,
)


def make_application(**texts: str) -> Application:
    files = {name.replace("__", "/").replace("_dot_", "."): text for name, text in texts.items()}
    return Application(name="shop", files=tuple(files), texts=files)


@pytest.mark.parametrize(
    ("constraint", "expected"),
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
def test_npm_python_and_composer_constraints_are_converted(constraint: str, expected: str) -> None:
    assert convert_requirement(constraint) == expected


@pytest.mark.parametrize(
    ("files", "constraint", "expected"),
    [
        ({}, None, "conda:nodejs/24"),  # 24 is Stead's default.
        ({"_dot_nvmrc": "v20.11.0\n"}, ">=18", "conda:nodejs/20.11.0,20,18+"),
        # Iron is the code name of Node.js 20.
        ({"_dot_nvmrc": "lts/iron\n"}, None, "conda:nodejs/20"),
        ({"_dot_nvmrc": "lts/*\n"}, ">=18", "conda:nodejs/24"),
        ({"_dot_tool-versions": "python 3.12.1\nnodejs 22.1.0\n"}, None, "conda:nodejs/22.1.0,22"),
        ({"Dockerfile": "FROM node:20-alpine AS build\nFROM nginx\n"}, None, "conda:nodejs/20"),
        ({"Dockerfile": "FROM node:lts-alpine3.18\n"}, None, "conda:nodejs/24"),
    ],
)
def test_pinned_version_takes_precedence_over_the_accepted_range(
    files: dict[str, str], constraint: str | None, expected: str
) -> None:
    """Version manager files come first, then the Dockerfile, then package.json."""
    assert build_runtime_dependency("node", [make_application(**files)], constraint) == expected


def test_members_inherit_the_version_file_of_the_workspace() -> None:
    """The list starts with the member and ends with the workspace root."""
    assert (
        build_runtime_dependency(
            "node", [make_application(), None, make_application(_dot_nvmrc="22")]
        )
        == "conda:nodejs/22"
    )


def test_python_and_java_patch_versions_are_ignored() -> None:
    """A host that has a newer patch release does not need a second runtime."""
    project = {"project": {"requires-python": ">=3.10"}}
    assert (
        build_runtime_dependency(
            "python",
            [make_application(**{"_dot_python-version": "3.12.1"})],
            *read_python_requirements(project, {}),
        )
        == "conda:python/3.12,3.10+"
    )
    assert (
        build_runtime_dependency(
            "java", [make_application()], read_java_requirement("<java.version>1.8</java.version>")
        )
        == "conda:openjdk/8,8+"
    )
    assert (
        build_runtime_dependency(
            "java",
            [make_application()],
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
def test_python_version_is_inferred_from_locked_wheels(
    packages: list[dict[str, Any]], version: str
) -> None:
    """pip locks wheels only for the running Python version, whereas uv locks them for all.

    The result is empty if the wheels support several versions, as abi3 wheels do.
    """
    assert read_pylock_version(packages) == version
