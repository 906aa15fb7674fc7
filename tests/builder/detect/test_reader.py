"""Which of an application's files detection reads."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from builder.detect.omissions import report_omitted_processes
from builder.detect.reader import read_snapshot
from steadlib.errors import FormatError


def test_scripts_without_a_suffix_are_read(tmp_path: Path) -> None:
    """A file that names its interpreter can be the one that starts the server; others without a
    suffix are data.
    """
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
    assert application.planned_processes == {"web", "worker"}
    assert [
        finding.what.split()[1]
        for finding in report_omitted_processes(replace(application, process="worker"))
    ] == ["clock"]


def test_a_list_of_packages_is_read_whatever_its_size(tmp_path: Path) -> None:
    """With their hashes, a hundred packages have 300 KB."""
    text = "flask==3.0.3 \\\n    --hash=sha256:00\n" * 10_000
    (tmp_path / "requirements.txt").write_text(text)
    assert read_snapshot(tmp_path).text("requirements.txt") == text


def test_a_list_of_packages_that_cannot_be_read_is_an_error_when_it_is_needed(
    tmp_path: Path,
) -> None:
    """And not before: a test can have such a file on purpose."""
    (tmp_path / "requirements.txt").write_text("flask\n", "utf-16")
    application = read_snapshot(tmp_path)
    with pytest.raises(FormatError, match=r"requirements\.txt: is UTF-16") as caught:
        application.text("requirements.txt")
    assert f"iconv -f UTF-16 -t UTF-8 {tmp_path}/requirements.txt" in caught.value.next


def test_code_in_another_encoding_is_searched_and_what_is_not_searched_is_named(
    tmp_path: Path,
) -> None:
    """Python and others read code in Latin-1."""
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
def test_declarations_whose_tools_read_any_encoding_are_read(name: str, tmp_path: Path) -> None:
    """Java's own encoding for properties is Latin-1, and make looks at no comment."""
    (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / name).write_bytes("# für alle\r\nserver.port=8099\r\n".encode("latin-1"))
    assert read_snapshot(tmp_path).text(name) == "# für alle\nserver.port=8099\n"
