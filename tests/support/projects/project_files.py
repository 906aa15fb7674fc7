"""DESCRIBE ME."""

from __future__ import annotations

from stead.project.configuration.project_file import parse

BASE = 'name = "shop"\nhosts = ["me@web1", "me@web2"]\ndomains = ["shop.test", "www.shop.test"]\n'


def read(more="", environment="production"):
    return parse(BASE + more, environment)
