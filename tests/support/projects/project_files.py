"""A minimal project file (stead.toml) for unit tests."""

from __future__ import annotations

from stead.files.project_file import parse

BASE = 'name = "shop"\nhosts = ["me@web1", "me@web2"]\ndomains = ["shop.test", "www.shop.test"]\n'


def parse_project(extra_lines="", environment="production"):
    """Parse the minimal project file with extra lines appended, and return the project."""
    return parse(BASE + extra_lines, environment)
