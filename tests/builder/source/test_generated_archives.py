"""Fuzz test: extracting random archives must never change files outside the destination."""

import os
import shutil
import tarfile
import zipfile
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from builder.source.unpack import unpack
from steadlib.errors import BuildError, FormatError
from steadlib.files import walk
from tests.support.builder.tar_files import member, write_tar
from tests.support.seeds import scale_seeds

NAMES = ("a", "b", "canary")
ZIP_MODES = {tarfile.REGTYPE: 0o100644, tarfile.DIRTYPE: 0o40755, tarfile.SYMTYPE: 0o120777}
# Two archives have at most eight links, and each goes up at most three levels. Even a broken
# extractor therefore stays within the test's directory.
DEPTH = 28


def generate_path(random: Random) -> str:
    return "/".join(random.choices(NAMES, k=random.randint(1, 2)))


def generate_members(random: Random, outside: Path, *, is_zip: bool) -> list[tarfile.TarInfo]:
    top = random.choice(["", "top/", "top/sub/"])
    kinds = [*ZIP_MODES, tarfile.SYMTYPE, tarfile.REGTYPE if is_zip else tarfile.LNKTYPE]
    members: list[tarfile.TarInfo] = []
    for _ in range(random.randint(1, 4)):
        earlier = random.choice(members).name if members else f"{top}a"
        # The weights keep plainly invalid paths rare, so that many archives are accepted.
        (prefix,) = random.choices([top, f"{earlier}/", "../", f"{outside}/"], [40, 10, 1, 1])
        upwards = "../" * random.randint(0, 3)
        targets = [upwards + generate_path(random), f"{upwards}.", earlier, "a/..", str(outside)]
        (target,) = random.choices(targets, [4, 4, 4, 1, 1])
        name = prefix + generate_path(random)
        members.append(member(name, kind=random.choice(kinds), link=target))
    return members


def write_archive(path: Path, members: list[tarfile.TarInfo], *, is_zip: bool) -> None:
    if not is_zip:
        write_tar(path, [(info, b"new" if info.isreg() else b"") for info in members], "w")
        return
    with zipfile.ZipFile(path, "w") as archive:
        for info in members:
            entry = zipfile.ZipInfo(f"{info.name}/" if info.isdir() else info.name)
            entry.external_attr = ZIP_MODES[info.type] << 16
            archive.writestr(entry, info.linkname)


def describe_outside(top: Path, destination: Path) -> dict[str, object]:
    """Describe everything below `top` except the destination and its parents."""
    prefix = f"{destination.relative_to(top)}/"
    state: dict[str, object] = {}
    for name, entry in walk(top):
        is_directory = entry.is_dir(follow_symlinks=False)
        if not name.startswith(prefix) and not (is_directory and prefix.startswith(f"{name}/")):
            status = entry.stat(follow_symlinks=False)
            state[name] = (tuple(status)[:7], status.st_mtime_ns, status.st_ctime_ns)
    return state


@pytest.mark.filterwarnings("ignore:Duplicate name")
@pytest.mark.parametrize(
    ("seed", "count"),
    [
        (0, 200),
        *(pytest.param(seed, 2000, marks=pytest.mark.slow) for seed in scale_seeds(range(1, 2))),
    ],
)
def test_nothing_outside_the_destination_changes(tmp_path: Path, seed: int, count: int) -> None:
    """Each pair of archives shares a source directory, so the second meets the first's links."""
    random = Random(seed)
    top, archive = tmp_path / "top", tmp_path / "archive"
    src = top.joinpath(*"d" * DEPTH, "src")
    src.mkdir(parents=True)
    for parent in src.parents[:3]:
        (parent / "canary").write_text("alive")
        (parent / "a").mkdir()
    outcomes = Counter[int]()
    for number in range(count):
        if number % 2 == 0:
            shutil.rmtree(src)
            src.mkdir()
        is_zip = random.random() < 0.5
        members = generate_members(random, src.parent, is_zip=is_zip)
        write_archive(archive, members, is_zip=is_zip)
        into = random.choice([".", generate_path(random)])
        strip = random.choice([None, None, 0, 1, 2])
        before = describe_outside(top, src / into)
        exit_code, message = 0, ""
        try:
            unpack(archive, src, into, name="archive", strip=strip, warn=lambda _: None)
        except (FormatError, BuildError) as error:
            exit_code, message = error.exit_code, str(error)
        outcomes[exit_code] += 1
        assert describe_outside(top, src / into) == before, number
        existing = dict(walk(src))
        for link in filter(os.DirEntry.is_symlink, existing.values()):
            assert Path(os.path.realpath(link)).is_relative_to(src), number
        if exit_code:
            # The error must quote the offending path. Exit code 3 means invalid input.
            named = message.split("'")[1].rstrip("/")
            is_member = named in {info.name for info in members}
            # Only a name that another source has taken is a build error instead of invalid input.
            assert named in existing or (exit_code == 3 and (is_member or named == into)), number
    # The test is meaningful only if both accepted (0) and invalid (3) archives are common.
    assert min(outcomes[0], outcomes[3]) > count / 4, outcomes
