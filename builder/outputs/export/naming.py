"""Build the image names, image tags and file names of exports.

Name templates use the same syntax as in Habitat.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from hart.ident import Ident
from steadlib.errors import UsageError

# Matches an image name with an optional registry, such as "registry.example.org:5000/team/web".
IMAGE_NAME = re.compile(
    r"(?:[A-Za-z0-9.-]+(?::[0-9]+)?/)?[a-z0-9]+(?:(?:\.|_{1,2}|-+|/)[a-z0-9]+)*"
)
TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")
TEMPLATE_VARIABLE = re.compile(r"\{\{\s*(\w+)\s*\}\}")


def build_template_variables(ident: Ident, channel: str) -> dict[str, str]:
    """Return the variables that are available in name templates."""
    return {
        "pkg_origin": ident.origin,
        "pkg_name": ident.name,
        "pkg_version": ident.version or "",
        "pkg_release": ident.release or "",
        "channel": channel,
    }


def expand_template(template: str, variables: Mapping[str, str]) -> str:
    """Substitute the variables in a template. Raise UsageError for an unknown variable."""
    if unknown := [name for name in TEMPLATE_VARIABLE.findall(template) if name not in variables]:
        raise UsageError(
            f"{{{{{unknown[0]}}}}}",
            "is not a known template variable",
            next=f"use one of {', '.join(variables)}",
        )
    return TEMPLATE_VARIABLE.sub(lambda match: variables[match[1]], template)


def image_name(template: str, variables: Mapping[str, str]) -> str:
    """Expand an image name template, and raise UsageError if the result is invalid.

    A name that starts with the package's origin is first adapted to the rules for image names.
    """
    name = expand_template(template, variables)
    if template.startswith("{{pkg_origin}}") and not IMAGE_NAME.fullmatch(name):
        name = re.sub(r"[^a-z0-9/]+", "-", name.lower()).strip("-")
    if not IMAGE_NAME.fullmatch(name):
        raise UsageError(
            f"image name {name!r}",
            "is not valid",
            next=(
                "use lowercase letters, digits, dots and dashes: --image-name "
                "registry.example.org/team/web"
            ),
        )
    return name


def image_tags(
    variables: Mapping[str, str],
    *,
    version_release: bool,
    version: bool,
    latest: bool,
    custom: str | None,
) -> tuple[str, ...]:
    """Return the tags of an image, with the most specific tag first.

    Raise UsageError if there are no tags or if a tag is invalid.
    """
    candidates = [expand_template(custom, variables)] if custom else []
    if version_release:
        candidates.append(expand_template("{{pkg_version}}-{{pkg_release}}", variables))
    if version:
        candidates.append(variables["pkg_version"])
    if latest:
        candidates.append("latest")
    # Replace invalid characters, except in a tag that the user wrote literally.
    sanitized = [
        tag if tag == custom else re.sub(r"[^A-Za-z0-9_.-]", "-", tag) for tag in candidates if tag
    ]
    tags = tuple(dict.fromkeys(sanitized))
    if not tags:
        raise UsageError(
            "image", "has no tag", next="omit one of the --no-tag options, or add --tag-custom TAG"
        )
    if invalid := [tag for tag in tags if not TAG.fullmatch(tag)]:
        raise UsageError(
            f"tag {invalid[0]!r}",
            "is not valid",
            next="use up to 128 letters, digits, dots, dashes and underscores",
        )
    return tags


def file_name(ident: Ident, suffix: str) -> str:
    return "-".join(str(ident).split("/")) + suffix
