"""Tests of the Pipfile.lock parser."""

from builder.source.lock_files.python_formats import pipenv
from builder.source.lock_files.python_formats.package import PackageSelector


def test_only_the_default_packages_of_this_platform_are_selected():
    default = {
        "Six": {"version": "==1.16.0", "hashes": ["sha256:00"]},
        "fork": {"git": "https://example.org/fork"},
        "colorama": {"version": "==1", "markers": "sys_platform == 'win32'"},
        "shop": {"path": ".", "editable": True},
    }
    selector = PackageSelector(environment={"sys_platform": "linux"})
    six, fork = pipenv.read({"default": default, "develop": {"pytest": {}}}, selector)
    assert six.requirement == "six==1.16.0 --hash=sha256:00"
    # Only a package from a source other than an index or a URL, here Git, has a description.
    assert fork.source_description
