"""A rotating file is bounded, and a truncated line does not damage the next one."""

from pathlib import Path

from supervisor.base.rotating_file import RotatingFile


def test_one_older_file_is_kept(tmp_path: Path) -> None:
    file = RotatingFile(tmp_path / "lines", max_size=4)
    assert list(file.read()) == []
    for number in range(5):
        file.append(b"%d\n" % number)
    # Each file holds two lines. The file with 0 and 1 has been discarded.
    assert list(file.read()) == [b"2", b"3", b"4"]
    assert list(file.read(newest_first=True)) == [b"4", b"3", b"2"]


def test_a_truncated_line_is_terminated(tmp_path: Path) -> None:
    file = RotatingFile(tmp_path / "lines", max_size=100)
    file.path.write_bytes(b"trunc")
    file.append(b"next\n", sync=True)
    assert list(file.read()) == [b"trunc", b"next"]
