"""Tests for `read_snapshot`, which reads the files that application detection examines."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from builder.detect.omissions import report_omitted_processes
from builder.detect.reader import read_snapshot
from tests.support.errors import raises_error


def test_scripts_without_a_suffix_are_read(tmp_path: Path) -> None:
    """A file with a shebang may start the server. Other files without a suffix are data."""
    (tmp_path / "bin").mkdir()
    for name, text in {
        "bin/www": "#!/usr/bin/env node\nserver.listen(3000);\n",
        "bin/tool": "\x7fELF",
        "LICENSE": "MIT",
    }.items():
        (tmp_path / name).write_text(text)
    application = read_snapshot(tmp_path)
    assert list(application.texts) == ["bin/www"]
    assert [path for path, _text in application.iter_sources(".js")] == ["bin/www"]


def test_processes_that_have_a_plan_are_known(tmp_path: Path) -> None:
    """`plan init --process worker` does not suggest a second plan for web."""
    for name in ("habitat/plan.toml", "habitat/worker/plan.toml", "habitat/hooks/run"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("")
    (tmp_path / "Procfile").write_text(
        "web: python a.py\nworker: python b.py\nclock: python c.py\n"
    )
    application = read_snapshot(tmp_path)
    # habitat/plan.toml is the plan of the web process.
    assert application.planned_processes == {"web", "worker"}
    assert [
        # Each message starts with "process NAME".
        finding.what.split()[1]
        for finding in report_omitted_processes(replace(application, process="worker"))
    ] == ["clock"]


def test_large_requirements_file_is_read(tmp_path: Path) -> None:
    """With hashes, a list of a hundred packages takes about 300 KB."""
    text = "flask==3.0.3 \\\n    --hash=sha256:00\n" * 10_000
    (tmp_path / "requirements.txt").write_text(text)
    assert read_snapshot(tmp_path).text("requirements.txt") == text


def test_undecodable_requirements_file_raises_only_when_accessed(
    tmp_path: Path,
) -> None:
    """A project may contain such a file on purpose, as test data."""
    (tmp_path / "requirements.txt").write_text("flask\n", "utf-16")
    application = read_snapshot(tmp_path)
    with raises_error("format", thing="requirements.txt", encoding="UTF-16") as caught:
        application.text("requirements.txt")
    assert f"iconv -f UTF-16 -t UTF-8 {tmp_path}/requirements.txt" in caught.value.next


def test_latin_1_source_is_read_and_oversized_file_is_reported(
    tmp_path: Path,
) -> None:
    """Python and other languages accept Latin-1 source files."""
    (tmp_path / "app.py").write_bytes(
        "# -*- coding: latin-1 -*-\n# f\xfcr alle\n".encode("latin-1")
    )
    (tmp_path / "made.js").write_text("x" * 300_000)
    application = read_snapshot(tmp_path)
    assert list(application.texts) == ["app.py"]
    assert application.skip_reasons == {"made.js": "larger than 200 KB"}


@pytest.mark.parametrize(
    "name",
    ["Makefile", "CMakeLists.txt", "build.gradle", "src/main/resources/application.properties"],
)
def test_build_files_may_be_encoded_in_latin_1(name: str, tmp_path: Path) -> None:
    """Java properties files use Latin-1 by default, and make ignores the bytes in comments."""
    (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / name).write_bytes("# für alle\r\nserver.port=8099\r\n".encode("latin-1"))
    assert read_snapshot(tmp_path).text(name) == "# für alle\nserver.port=8099\n"
