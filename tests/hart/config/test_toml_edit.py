"""An edit of a TOML document changes one key, in whatever way its tables are written."""

import tomllib

import pytest

from hart.config.toml_edit import set_value


@pytest.mark.parametrize(
    "text",
    [
        'environments.staging.hosts = ["a"]\nname = "a"\n',
        '[environments.staging]\nhosts = ["a"]\n[other]\nkey = 1\n[environments.qa]\nhosts = []\n',
        'environments = { staging = { hosts = ["a"] } }\n',
    ],
)
def test_a_new_table_leaves_all_other_keys_in_place(text):
    expected = tomllib.loads(text)
    expected["environments"]["new"] = {"hosts": ["b"]}
    edited = set_value(text, ("environments", "new", "hosts"), ["b"], thing="file")
    assert tomllib.loads(edited) == expected
