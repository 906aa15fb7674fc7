"""Tests of `Exchange`, which swaps a service's data directory with restored data.

The exchange moves the contents of `data` to `former`, and those of `staged` to `data`.
"""

from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from supervisor.backups.data_directory import Exchange


def read_tree(directory: Path) -> dict[str, str]:
    return {
        str(path.relative_to(directory)): path.read_text()
        for path in directory.rglob("*")
        if path.is_file()
    }


def create_exchange(root: Path) -> Exchange:
    for name in ("data/a", "data/uploads/b", "data/lost+found/c", "staged/a", "staged/uploads/d"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)
    return Exchange(data=root / "data", staged=root / "staged", former=root / "attic/former")


def test_the_replaced_data_is_kept(tmp_path: Path) -> None:
    (exchange := create_exchange(tmp_path)).apply()
    assert read_tree(exchange.data) == {
        "a": "staged/a",
        "uploads/d": "staged/uploads/d",
        "lost+found/c": "data/lost+found/c",
    }
    assert read_tree(exchange.former) == {"a": "data/a", "uploads/b": "data/uploads/b"}


@pytest.mark.parametrize("apply_renames", range(5))
@pytest.mark.parametrize("revert_renames", range(5))
def test_interrupted_exchange_is_reverted_even_if_first_revert_is_interrupted(
    tmp_path, monkeypatch, apply_renames: int, revert_renames: int
) -> None:
    """The parameters are the numbers of renames that succeed before each interruption."""
    exchange, rename = create_exchange(tmp_path), Path.rename
    before = read_tree(exchange.data)
    for action, limit in (
        (exchange.apply, apply_renames),
        (exchange.revert, revert_renames),
        (exchange.revert, 99),  # This limit is never reached.
    ):
        calls = count()

        def rename_until_killed(source: Path, target: Path, calls=calls, limit=limit) -> Path:
            if next(calls) == limit:
                raise InterruptedError
            return rename(source, target)

        monkeypatch.setattr(Path, "rename", rename_until_killed)
        with suppress(InterruptedError):
            action()
    assert read_tree(exchange.data) == before
