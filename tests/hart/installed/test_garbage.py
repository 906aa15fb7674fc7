"""Tests for deciding which installed packages can be removed.

The supervisor pins the packages that its services use. It keeps a spec file for each loaded
service, and a record of the running release. `ident.family` matches all releases of a package.
`plan(dependencies, targets)` decides what uninstalling the targets removes and what it keeps.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from hart.installed.garbage import Needs, last_of_their_name, outdated, plan, reach
from hart.installed.pins import supervisor_pins
from hart.root import Root
from steadlib.errors import StorageError
from tests.support.errors import raises_error
from tests.support.packages.building import ident

A, B, C, D, E = (ident(name) for name in "abcde")
# a → b → c, a → d, e → d
DEPENDENCIES: Needs = {A: [B, C, D], B: [C], C: [], D: [], E: [D]}


def test_unused_dependencies_are_removed_with_the_package() -> None:
    """Dependants are removed before their dependencies. D stays because E needs it."""
    assert plan(DEPENDENCIES, [A]).remove == (A, B, C)
    assert plan(DEPENDENCIES, [A], no_deps=True).remove == (A,)


def test_a_needed_package_stays_and_its_dependants_are_listed() -> None:
    """Direct and transitive dependants are listed."""
    removal = plan(DEPENDENCIES, [C])
    assert removal.remove == ()
    assert [(kept.ident, kept.needed_by) for kept in removal.kept] == [(C, (A, B))]


def test_pinned_and_excluded_packages_are_kept_with_their_dependencies() -> None:
    assert plan(DEPENDENCIES, [A], pinned=[B]).remove == (A,)
    assert plan(DEPENDENCIES, [A], exclude=[B.family]).remove == (A,)
    removal = plan(DEPENDENCIES, [A], pinned=[A.family])
    assert removal.remove == ()
    assert (removal.kept[0].ident, removal.kept[0].needed_by) == (A, ())


def test_missing_dependencies_are_ignored() -> None:
    """A damaged tree can still be cleaned."""
    assert plan({A: [B, C], C: []}, [A]).remove == (A, C)


def test_all_but_the_newest_are_outdated() -> None:
    """Releases are ordered by version and then by timestamp."""
    old, mid, new = (
        ident(version="1.9"),
        ident(version="1.10"),
        ident(version="1.10", release="20270101000000"),
    )
    assert outdated([new, old, mid], keep_latest=1) == [old, mid]
    assert outdated([new, old], keep_latest=5) == []
    assert outdated([new, old], keep_latest=0) == [old, new]


IDENTS = [Ident("acme", f"p{number}", "1", "20260102030405") for number in range(8)]
GRAPHS = st.lists(st.sets(st.integers(0, 7), max_size=4), min_size=8, max_size=8).map(
    lambda edges: {
        IDENTS[number]: {IDENTS[other] for other in needed if other < number}
        for number, needed in enumerate(edges)
    }
)
IDENT_SETS = st.sets(st.sampled_from(IDENTS), max_size=3)


@given(needs=GRAPHS, targets=IDENT_SETS, pinned=IDENT_SETS, no_deps=st.booleans())
def test_removal_never_breaks_a_remaining_package(
    needs: dict[Ident, set[Ident]],
    targets: set[Ident],
    pinned: set[Ident],
    no_deps: bool,
) -> None:
    """This holds after every step, because a removal can be interrupted.

    Pinned and unrelated packages are kept.
    """
    removal = plan(needs, targets, pinned=pinned, no_deps=no_deps)
    # `reach` returns the given packages and their transitive dependencies.
    assert not set(removal.remove) & reach(pinned, needs)
    assert set(removal.remove) <= reach(targets, needs)
    assert set(removal.remove) | {kept.ident for kept in removal.kept} >= targets
    remaining = set(needs)
    for removed in removal.remove:
        remaining.remove(removed)
        assert all(needs[other] <= remaining for other in remaining)


def write_state_files(root: Root, **files: str) -> None:
    """Write supervisor state files. The keyword `specs__web_spec` means `specs/web.spec`."""
    for name, text in files.items():
        path = root.sup / name.replace("__", "/").replace("_", ".")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


OLD, MID, NEW = (ident("web", version) for version in ("1.0", "2.0", "3.0"))


def test_without_a_supervisor_nothing_is_pinned(tmp_path: Path) -> None:
    assert supervisor_pins(Root(tmp_path), installed=[OLD]) == set()


def test_unmounted_state_directory_is_an_error(tmp_path: Path) -> None:
    """Treating the directory as empty would allow packages in use to be uninstalled."""
    root = Root(tmp_path)
    root.sup.parent.mkdir()
    root.sup.symlink_to(tmp_path / "not-mounted")
    with pytest.raises(StorageError, match="packages in use are unknown"):
        supervisor_pins(root, installed=[OLD])


def test_unlistable_spec_directory_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def deny_access(path: Path) -> None:
        raise PermissionError(13, "Permission denied", str(path))

    root = Root(tmp_path)
    (root.sup / "specs").mkdir(parents=True)
    with monkeypatch.context() as patched:
        patched.setattr("os.scandir", deny_access)
        patched.setattr("os.listdir", deny_access)
        with raises_error("storage", thing=str(root.sup / "specs")):
            supervisor_pins(root, installed=[OLD])


def test_a_loaded_service_pins_its_running_next_and_previous_release(tmp_path: Path) -> None:
    """Every release that the record mentions is pinned, under whichever key.

    The newest installed release is pinned too, because the next start uses it.
    """
    root = Root(tmp_path)
    write_state_files(
        root,
        specs__web_spec='ident = "acme/web"\n',
        running__web_toml=f'release = "{MID}"\nbase = "{MID}"\nchoice = "{NEW}"\n',
    )
    assert supervisor_pins(root, installed=[OLD, MID, NEW]) == {MID, NEW}
    write_state_files(root, running__web_toml=f'release = "{OLD}"\n')
    assert supervisor_pins(root, installed=[OLD, MID, NEW]) == {OLD, NEW}
    assert supervisor_pins(root, installed=[]) == {OLD}


def test_a_loaded_service_without_a_record_pins_every_release(tmp_path: Path) -> None:
    """Keeping too much is the safe choice, also when the record or spec is unreadable."""
    root = Root(tmp_path)
    write_state_files(root, specs__web_spec='ident = "acme/web"\n')
    assert supervisor_pins(root, installed=[OLD, NEW]) == {OLD.family}
    write_state_files(root, running__web_toml="not = [toml")
    assert supervisor_pins(root, installed=[OLD, NEW]) == {OLD.family}
    write_state_files(root, specs__web_spec="\x00 broken")
    assert supervisor_pins(root, installed=[OLD, NEW]) == {OLD.family}
    write_state_files(root, specs__web_spec="ident = 5\n", specs__gone_spec="")
    assert supervisor_pins(root, installed=[OLD, NEW]) == {OLD.family}


def test_only_the_last_release_of_a_package_runs_its_uninstall_hook() -> None:
    """The effects of the install hook must remain while any release is installed."""
    one, two, other = ident("web", "1.9"), ident("web", "1.10"), ident("db")
    assert last_of_their_name(installed=[one, two, other], remove=[one, other]) == {other}
    assert last_of_their_name(installed=[one, two, other], remove=[one, two]) == {two}
    assert last_of_their_name(installed=[one, two], remove=[]) == set()
