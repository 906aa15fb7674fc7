"""No kind of source is written through a symlink that an earlier source created."""

import tarfile
from pathlib import Path

import pytest

from steadlib.errors import BuildError, FormatError
from tests.support.builder.tar_files import member, write_tar
from tests.support.builder.workshop import Workshop

pytestmark = pytest.mark.slow
HEAD = "[package]\nname = 'app'\nversion = '1'\n"


def write_plan(workshop: Workshop, text: str, file: str = "plan.toml") -> Path:
    """Write a plan together with the sources that the tests combine. links.tgz has the files
    `real/x` and `guess` (executable), which contain "old", and the symlinks `vendor` to `real` and
    `alias` to `real/x`.

    The directory `one` has the same `vendor` link. The plain files `alias` and `guess`, and the
    files in the other archives, contain "new".
    """
    plan = workshop.plan(text, file=file, alias="new", guess="new", one__real__x="", two__y="")
    (plan / "one/vendor").symlink_to("real")
    links = {"vendor": "real", "alias": "real/x"}
    members = [(member(name, kind=tarfile.SYMTYPE, link=to), b"") for name, to in links.items()]
    files = [(member("real/x"), b"old"), (member("guess", mode=0o755), b"old")]
    write_tar(plan / "links.tgz", [*files, *members])
    write_tar(plan / "alias.tgz", [(member("alias"), b"new")])
    write_tar(plan / "vendor.tgz", [(member("vendor/x"), b"new")])
    return plan


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("file = 'links.tgz'", "file = 'alias'"),
        ("file = 'links.tgz'", "file = 'alias.tgz'"),
        ("folder = 'one'", "folder = 'two'"),
    ],
)
def test_into_does_not_follow_a_link(tmp_path: Path, first: str, second: str) -> None:
    """The first source makes `vendor` a symlink, and the second is to be placed below it."""
    workshop = Workshop(tmp_path)
    text = f"{HEAD}[[source]]\n{first}\n[[source]]\n{second}\ninto = 'vendor/sub'\n"
    with pytest.raises(FormatError, match="vendor/sub"):
        workshop.build(write_plan(workshop, text))


def test_a_file_source_replaces_a_link_and_keeps_a_script_executable(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    sources = "".join(f"[[source]]\nfile = '{name}'\n" for name in ("links.tgz", "alias", "guess"))
    step = "[steps]\ninstall = 'test -x guess; test ! -x alias; cat real/x alias guess > $out/all'"
    built = workshop.build(write_plan(workshop, HEAD + sources + step))
    # The link's target real/x is still "old", while alias and guess were replaced.
    assert (workshop.install(built).path / "all").read_text() == "oldnewnew"


PLAN_SH = """
pkg_name=app
pkg_version=1
do_unpack() { unpack_file "$PLAN_CONTEXT/links.tgz"; unpack_file "$PLAN_CONTEXT/%s"; }
do_build() { :; }
do_install() { cat "$HAB_CACHE_SRC_PATH"/{real/x,alias} > "$pkg_prefix/all"; }
"""


def test_a_second_archive_of_a_plan_sh_replaces_a_link(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    built = workshop.build(write_plan(workshop, PLAN_SH % "alias.tgz", "plan.sh"))
    # The link's target real/x is still "old", while alias was replaced.
    assert (workshop.install(built).path / "all").read_text() == "oldnew"


def test_a_second_archive_of_a_plan_sh_does_not_enter_a_link(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    with pytest.raises(BuildError):
        workshop.build(write_plan(workshop, PLAN_SH % "vendor.tgz", "plan.sh"))
