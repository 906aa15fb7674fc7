"""Tests for parsing the host paths that a service may read or write."""

import pytest

from hart.runtime.host_paths import HostPaths, parse_host_paths
from steadlib.errors import FormatError


def test_files_and_directories_are_accepted() -> None:
    settings = {"readable_paths": ["/srv/a/"], "writable_paths": ["/srv/ab/", "/var/log/a.log"]}
    assert parse_host_paths(settings, subject="it") == HostPaths(
        readable=("/srv/a/",), writable=("/srv/ab/", "/var/log/a.log")
    )


@pytest.mark.parametrize(
    "paths",
    [["/"], [""], ["srv"], ["/srv/../etc"], ["//srv"], ["/a\0"], ["/a/", "/a/b/"], ["/a", "/a/"]],
)
def test_ambiguous_and_nested_paths_are_rejected(paths: list[str]) -> None:
    with pytest.raises(FormatError):
        parse_host_paths({"writable_paths": paths}, subject="it")
