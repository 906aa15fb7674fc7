"""Tests of the Procfile parser. `unread` lists the lines that it could not interpret."""

import pytest

from builder.detect.docker_and_procfile.procfile import parse_procfile


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("web: node a.js  # don't add options", "node a.js"),
        ("  web : node a.js", "node a.js"),
        ("web:node a.js '# b' c#d", "node a.js '# b' c#d"),
    ],
)
def test_a_command_is_read_without_its_comment(line, command):
    procfile = parse_procfile(f"# comment\n\n{line}\n")
    assert (procfile.processes, procfile.unread) == ({"web": command}, ())


@pytest.mark.parametrize("line", ["worker node b.js", "worker:", "worker: echo 'a", "worker: a \\"])
def test_an_invalid_line_is_reported(line):
    procfile = parse_procfile(f"web: a\n{line}\n")
    assert procfile.processes == {"web": "a"}
    assert [part.place for part in procfile.unread] == ["line 2"]
