"""Tests for tracking the system files that build steps copy, which affect the build cache key."""

from builder.inputs.host_files import find_copied_patterns, stamp_files


def test_only_copied_visible_paths_are_inputs() -> None:
    steps = """
    ./configure --prefix /usr && make install
    cp -R "/usr/share/fonts" /usr/lib/libz.so* "$out"/lib
    install -D \\
        /opt/tool/$name "$out/usr/bin/tool"
    cat /proc/cpuinfo /srv/notes
    """
    visible = {"/usr/share/fonts", "/usr/lib/libz.so*", "/opt/tool/*"}
    assert find_copied_patterns(steps, is_sandboxed=True) == visible
    assert find_copied_patterns(steps, is_sandboxed=False) == {*visible, "/srv/notes"}


def test_stamp_changes_when_a_file_under_the_pattern_changes(tmp_path) -> None:
    (tmp_path / "fonts").mkdir()
    (tmp_path / "fonts/a").write_text("old")
    stamp = stamp_files(f"{tmp_path}/f*")
    assert stamp_files(f"{tmp_path}/f*") == stamp
    (tmp_path / "fonts/a").write_text("fixed")
    assert stamp_files(f"{tmp_path}/f*") != stamp
