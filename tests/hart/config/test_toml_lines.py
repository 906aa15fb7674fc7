"""Tests for finding the line number of each TOML key, for use in error messages."""

from __future__ import annotations

from hart.config.toml_lines import find_key_lines, find_line

TEXT = '''\
# a comment with [brackets] and = signs
[package]
name = "x" # trailing
"quoted key" = 1
deps = [
  "a/b", # [not a table]
  "c/d",
]
text = """
[not.a.table]
fake = 1
"""
literal = \'\'\'
also = [
\'\'\'
after = 1

[[source]]
url = "u"
[[source.alternate]]
url = "v"
[[source]]
url = "w = ["
[[source.alternate]]
sha256 = "z"
[service.ready]
http = "h"
a.b.c = 1
'''


def test_keys_are_found_on_their_lines() -> None:
    lines = find_key_lines(TEXT)
    assert lines["package",] == 2
    assert lines["package", "name"] == 3
    assert lines["package", "quoted key"] == 4
    assert lines["package", "deps"] == 5
    assert lines["package", "text"] == 9
    assert lines["package", "literal"] == 13
    assert lines["package", "after"] == 16
    assert lines["source", 0, "url"] == 19
    assert lines["source", 0, "alternate", 0, "url"] == 21
    assert lines["source", 1, "url"] == 23
    assert lines["source", 1, "alternate", 0, "sha256"] == 25
    assert lines["service", "ready", "http"] == 27
    assert lines["service", "ready", "a", "b", "c"] == 28


def test_content_of_strings_and_arrays_is_not_parsed_as_keys() -> None:
    """A table header in a multi-line string belongs to the string."""
    lines = find_key_lines(TEXT)
    assert ("not", "a", "table") not in lines
    assert not any("fake" in path or "also" in path for path in lines)


def test_unlocated_key_falls_back_to_the_line_of_its_parent() -> None:
    """This applies to missing keys and to keys of inline tables."""
    lines = find_key_lines("[package]\nx = 1\nprobe = {a = 1}\n")
    assert find_line(lines, ("package", "version")) == 1
    assert find_line(lines, ("package", "probe", "a")) == 3
    assert find_line(lines, ("nowhere",)) is None


def test_scan_terminates_on_an_unclosed_string() -> None:
    """The scanner normally sees only valid TOML, but must terminate on any input."""
    assert find_key_lines('a = "open\nb = 1\n')["a",] == 1
    assert find_key_lines("a = '''open\nb = 1\n")["a",] == 1
