"""Tests for detecting which host tools a build used, and their versions."""

from __future__ import annotations

from pathlib import Path

from builder.execution.host_tools.tool_versions import (
    find_used_tools,
    query_tool_version,
    read_tool_versions,
)
from hart.root import Root


def test_used_tools_include_indirectly_invoked_tools() -> None:
    assert find_used_tools("npm ci && npm run build") == ["node", "npm"]
    assert find_used_tools("./configure --prefix=/x\nmake -j4 install") == [
        "cc",
        "configure",
        "make",
    ]
    assert find_used_tools("cp cc-wrapper.txt $out; echo remake") == []


def test_version_is_cached_until_the_tool_changes(tmp_path: Path) -> None:
    """Tools from installed packages are skipped, because they are recorded as dependencies."""
    root, tool, log = Root(tmp_path / "root"), tmp_path / "bin/make", tmp_path / "log"
    tool.parent.mkdir()
    script = (
        f"#!/bin/sh\necho run >> {log}\necho GNU Make\necho 'version 4.3 from /usr/lib/make (x)'\n"
    )
    tool.write_text(script)
    tool.chmod(0o755)
    # The tool runs only once for two queries. Host paths are removed from its version.
    for _ in range(2):
        assert read_tool_versions("make", str(tool.parent), root) == {"make": "version 4.3 (x)"}
    assert log.read_text() == "run\n"
    tool.write_text(script.replace("4.3", "4.4.1"))
    assert read_tool_versions("make", str(tool.parent), root) == {"make": "version 4.4.1 (x)"}
    # This copy of the tool belongs to an installed package.
    package_bin = root.pkgs / "core/make/1/2/bin"
    package_bin.mkdir(parents=True)
    (package_bin / "make").write_text(script)
    (package_bin / "make").chmod(0o755)
    assert read_tool_versions("make", str(package_bin), root) == {}


def test_version_query_uses_a_temporary_home_directory(tmp_path: Path) -> None:
    """Some tools write settings to HOME, and as root they could create any directory."""
    tool = tmp_path / "make"
    tool.write_text('#!/bin/sh\ntouch "$HOME/settings" && echo "4.3 $HOME"\n')
    tool.chmod(0o755)
    version, _, home = query_tool_version("make", tool).partition(" ")
    assert version == "4.3"
    assert not Path(home).exists()
