"""Translate stead.toml before anything is known about its hosts."""

from pathlib import Path

import pytest

from stead.files.project_file import parse
from stead.files.project_translation import Circumstances, translate
from steadlib.errors import FormatError

FILE = 'name = "shop"\nhosts = ["web1"]\naws-role = "arn:aws:iam::123456789012:role/shop"\n'


def test_an_aws_role_works_with_the_default_isolation():
    fleet = translate(parse(FILE, "production"), Path(), Circumstances())
    assert fleet.services["shop"].spec.isolate


def test_an_aws_role_is_refused_without_isolation():
    with pytest.raises(FormatError):
        translate(parse(f"{FILE}isolate = false", "production"), Path(), Circumstances())
