"""Tests for container image names and tags, which follow the options of Habitat's exporter."""

from __future__ import annotations

import pytest

from builder.outputs.export.naming import build_template_variables, image_name, image_tags
from hart.ident import Ident
from tests.support.errors import raises_error

VARIABLES = build_template_variables(Ident.parse("acme/web/1.2+3/20260102030405"), "stable")


def test_name_template_is_expanded() -> None:
    assert image_name("{{pkg_origin}}/{{pkg_name}}", VARIABLES) == "acme/web"
    assert (
        image_name("registry.example.org:5000/{{ pkg_name }}-{{channel}}", VARIABLES)
        == "registry.example.org:5000/web-stable"
    )


def test_package_name_is_sanitized_but_invalid_template_is_rejected() -> None:
    assert (
        image_name("{{pkg_origin}}/{{pkg_name}}", VARIABLES | {"pkg_name": "Web_X"}) == "acme/web-x"
    )
    with raises_error("usage", thing="image name 'Acme/Web'"):
        image_name("Acme/Web", VARIABLES)
    with raises_error("usage", thing="{{name}}"):
        image_name("{{name}}", VARIABLES)


@pytest.mark.parametrize(
    ("overrides", "tags"),
    [
        ({}, ("1.2-3-20260102030405", "1.2-3", "latest")),
        ({"latest": False, "custom": "{{channel}}"}, ("stable", "1.2-3-20260102030405", "1.2-3")),
        ({"version_release": False, "version": False}, ("latest",)),
    ],
)
def test_each_tag_can_be_left_out(overrides: dict[str, object], tags: tuple[str, ...]) -> None:
    """A tag cannot contain "+", so the version 1.2+3 becomes 1.2-3."""
    options = {"version_release": True, "version": True, "latest": True, "custom": None}
    assert image_tags(VARIABLES, **(options | overrides)) == tags  # type: ignore[arg-type]


def test_an_image_needs_a_valid_tag() -> None:
    with raises_error("usage", thing="image"):
        image_tags(VARIABLES, version_release=False, version=False, latest=False, custom=None)
    with raises_error("usage", thing="tag 'a b'"):
        image_tags(VARIABLES, version_release=False, version=False, latest=False, custom="a b")
