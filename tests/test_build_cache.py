"""The build cache reuses only complete builds of the same inputs.

`build_once` takes a category, a function that lists the inputs, and a function that builds into a
directory. It returns that directory.
"""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support import build_cache
from tests.support.build_cache import build_once, hash_files


@pytest.fixture(autouse=True)
def _empty_cache(tmp_path, monkeypatch):
    monkeypatch.setattr(build_cache, "ROOT", tmp_path / "cache")
    monkeypatch.setattr(os, "sync", lambda: None)


def write_result(entry):
    (entry / "result").touch()


def test_concurrent_callers_build_each_input_once():
    builds = []
    with ThreadPoolExecutor(8) as pool:
        entries = set(
            # Sixteen calls alternate between the inputs "a" and "b".
            pool.map(lambda name: build_once("kind", lambda: [name], builds.append), "ab" * 8)
        )
    assert (len(builds), len(entries)) == (2, 2)


def test_an_interrupted_build_is_discarded():
    def interrupt(entry):
        (entry / "half").touch()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        build_once("kind", lambda: ["a"], interrupt)
    entry = build_once("kind", lambda: ["a"], write_result)
    assert list(entry.parent.glob("*/*")) == [entry / "result"]


def get_time_left_s():
    return signal.getitimer(signal.ITIMER_REAL)[0]


@pytest.mark.timeout(100)
def test_a_build_has_its_own_time_limit():
    time_left_s = []

    def build(entry):
        time_left_s.append(get_time_left_s())
        signal.setitimer(signal.ITIMER_REAL, 30)  # The build has used most of its time.

    build_once("kind", lambda: ["a"], build)
    assert 100 < time_left_s[0] <= build_cache.BUILD_S_MAX
    assert 30 < get_time_left_s() <= 100


@pytest.mark.timeout(0)
def test_a_build_sets_no_timer_if_the_test_has_no_time_limit():
    """Without the handler of pytest-timeout, the timer's signal would kill the process."""
    time_left_s = []
    build_once("kind", lambda: ["a"], lambda entry: time_left_s.append(get_time_left_s()))
    assert [*time_left_s, get_time_left_s()] == [0, 0]


def test_a_build_whose_inputs_changed_is_discarded():
    with pytest.raises(AssertionError):
        # The inputs are "a" before the build, and "edited" after it.
        build_once("kind", iter([["a"], ["edited"]]).__next__, write_result)
    # The next call must build again. It writes nothing, so its directory is empty.
    assert not list(build_once("kind", lambda: ["a"], lambda entry: None).iterdir())


def test_a_new_build_removes_only_unused_entries():
    def build(name):
        return build_once("kind", lambda: [name], write_result)

    # Both entries are backdated, and then one of them is used again.
    for name in ("unused", "used"):
        os.utime(build(name), (0, 0))
    used, new = build("used"), build("new")
    assert set(new.parent.iterdir()) == {used, new}


@pytest.mark.parametrize(
    "change",
    [
        lambda file: file.write_text("b"),
        lambda file: file.chmod(0o755),
        lambda file: file.rename(file.with_name("other")),
        lambda file: file.unlink(),
    ],
)
def test_a_changed_source_changes_the_hash(tmp_path, change):
    file = tmp_path / "source/package/file"
    file.parent.mkdir(parents=True)
    file.write_text("a")
    before = hash_files(tmp_path, "source")
    change(file)
    assert hash_files(tmp_path, "source") != before


def test_the_hash_includes_linked_directories(tmp_path):
    for name in ("source", "hooks"):
        (tmp_path / name).mkdir()
    (tmp_path / "source/hooks").symlink_to("../hooks")
    before = hash_files(tmp_path, "source")
    (tmp_path / "hooks/run").write_text("a")
    assert hash_files(tmp_path, "source") != before
