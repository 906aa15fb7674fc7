"""The versions of glibc and libstdc++ that a package needs from its host."""

from builder.runtimes.shared_libraries.needed_c_library import (
    find_minimum_glibc,
    find_minimum_glibcxx,
    select_solved_versions,
)

VERSIONS = {"GLIBC_2.4", "GLIBC_2.34", "GLIBCXX_3.4.9", "GLIBCXX_3.4.30"}


def test_each_library_gets_its_own_highest_version(tmp_path) -> None:
    assert find_minimum_glibc(VERSIONS, manifests=[]) == "2.34"
    assert find_minimum_glibcxx(VERSIONS, [tmp_path]) == "3.4.30"
    assert find_minimum_glibcxx({"GLIBC_2.34"}, [tmp_path]) == ""


def test_a_package_that_brings_libstdcxx_needs_none_from_the_host(tmp_path) -> None:
    (tmp_path / "gcc-libs/lib").mkdir(parents=True)
    (tmp_path / "gcc-libs/lib/libstdc++.so.6.0.30").touch()
    assert find_minimum_glibcxx(VERSIONS, [tmp_path / "app", tmp_path / "gcc-libs"]) == ""


def test_binaries_in_a_conda_package_do_not_raise_the_minimum_version() -> None:
    """Conda packages are chosen for glibc 2.34, so newer symbols are in files that never run."""
    assert select_solved_versions({"GLIBC_2.34", "GLIBC_2.38", "GLIBCXX_3.4.32"}) == {"GLIBC_2.34"}
