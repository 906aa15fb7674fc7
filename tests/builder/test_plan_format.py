"""Test which package formats a build writes."""

from types import SimpleNamespace

import pytest

from builder.execution.options import apply_plan_format
from hart.archive.package_format import PackageFormat, format_of
from stead.agent.workers.build import prepare_options
from tests.support import forked

STEAD, BOTH = {PackageFormat.STEAD}, set(PackageFormat)


@pytest.mark.parametrize(
    ("line", "options", "expected"),
    [
        ('format = "stead"', [], STEAD),
        ('format = "stead"', ["--format=both"], BOTH),
        ('format = "habitat"', [], {PackageFormat.HABITAT}),
        ("", [], BOTH),
    ],
)
def test_a_new_plan_builds_one_format_and_an_existing_plan_both(tmp_path, line, options, expected):
    def run(*arguments):
        env = {"PATH": "/usr/bin:/bin", "STEAD_ROOT": str(tmp_path / "root"), "STEAD_ORIGIN": "t"}
        result = forked.stead(*arguments, cwd=tmp_path / "web", env=env)
        assert result.returncode == 0, result.stderr

    (tmp_path / "web").mkdir()
    run("origin", "key", "generate", "t")
    run("plan", "init")
    (plan,) = tmp_path.glob("web/**/plan.toml")
    plan.write_text(plan.read_text().replace('format = "stead"', line))
    run("pkg", "build", *options)
    assert set(map(format_of, tmp_path.glob("web/results/**/*.hart"))) == expected


@pytest.mark.parametrize("choice", ["both", "habitat", "stead"])
def test_a_deployment_builds_only_the_stead_format(tmp_path, monkeypatch, choice):
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path))
    options = prepare_options(
        SimpleNamespace(origin="t", home=tmp_path, has_depot=False, sandbox=True)
    )
    assert set(apply_plan_format(options, choice).formats) == STEAD
