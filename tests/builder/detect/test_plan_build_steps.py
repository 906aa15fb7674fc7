"""Tests for what a generated plan downloads, builds and puts into the package.

A plan (plan.toml) says how to build and run an application, and `stead plan init` generates one
from the source code.
"""

from __future__ import annotations

import pytest

from hart.toml import loads
from tests.support.builder.sample_applications import (
    DJANGO_FILES,
    EXPRESS,
    GO_MAIN,
    RUST_MAIN,
    generate_plan_for,
)


def test_build_has_network_access_only_without_a_lock_file() -> None:
    """With a lock file, all dependencies are fetched before the build steps run."""
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}, "dependencies": {"a": "1"}}',
        "a.js": EXPRESS,
    }
    for case, network in ((files, True), ({**files, "package-lock.json": "{}"}, False)):
        assert (
            loads(generate_plan_for(case).files["plan.toml"], thing="")["build"]["network"]
            is network
        )


@pytest.mark.parametrize(
    "files",
    [
        {
            "go.mod": "module acme.org/files\n",
            "web/index.html": "",
            "web/web.go": "package web\n",
            "steps/one.go": "package steps\n",
            "main.go": "//go:embed web/*.html\n"
            + GO_MAIN
            + 'fs.Sub(all, "web")\nhttp.ListenAndServe(":8088", http.Dir("."))\nload("steps")',
        },
        {
            "Cargo.toml": '[package]\nname = "files"\n',
            "assets/index.html": "",
            "src/main.rs": RUST_MAIN
            + (
                '("0.0.0.0:3001"); Arg::new("assets"); show(include_str!("../assets/index.html")); '
                'list(".")'
            ),
        },
    ],
)
def test_embedded_files_are_not_packaged_separately(
    files: dict[str, str],
) -> None:
    """A program that serves its working directory then serves the service's data directory."""
    plan = loads(generate_plan_for(files).files["plan.toml"], thing="")
    assert plan["service"]["setup"].startswith("cd {{sh pkg.svc_data_path}}\nexport ")
    assert "cp -R" not in plan["steps"]["install"]


def test_django_static_files_are_collected_at_build_time() -> None:
    """Pages fail without these files. The command loads the settings, so it needs SECRET_KEY."""
    settings = 'SECRET_KEY = os.environ["SECRET_KEY"]\nSTATIC_ROOT = BASE_DIR / "staticfiles"\n'
    files = DJANGO_FILES | {"site1/settings.py": settings}
    collect = 'SECRET_KEY=build PYTHONPATH="$out/app:${site_packages-}" python3 manage.py collect'
    assert collect in generate_plan_for(files).files["plan.toml"]
    assert (
        collect
        not in generate_plan_for(
            files | {"Procfile": "release: python manage.py collectstatic\n"}
        ).files["plan.toml"]
    )


def test_vendored_php_packages_do_not_require_composer() -> None:
    files = {
        "index.php": "<?php",
        "composer.json": '{"require": {"a/b": "1"}}',
        "composer.lock": "{}",
    }
    assert "composer install" in generate_plan_for(files).files["plan.toml"]
    text = generate_plan_for({**files, "vendor/autoload.php": ""}).files["plan.toml"]
    assert "composer" not in text


@pytest.mark.parametrize(
    ("composer", "page", "expected"),
    [
        (
            '{"require": {"php": ">=8.1", "ext-gmp": "*"}, "require-dev": {"a/b": "1"}}',
            "<?php",
            False,
        ),
        (
            '{"require": {"php": ">=8.1"}, "autoload": {"psr-4": {"Shop\\\\": "src/"}}}',
            "<?php",
            True,
        ),
        ('{"require": {"php": ">=8.1"}}', "<?php require 'vendor/autoload.php';", True),
    ],
)
def test_composer_runs_only_if_the_application_needs_its_output(
    composer: str, page: str, *, expected: bool
) -> None:
    """Many projects list only extensions and development tools in composer.json."""
    files = {"index.php": page, "composer.json": composer, "composer.lock": "{}"}
    assert ("composer install" in generate_plan_for(files).files["plan.toml"]) is expected


def test_node_modules_bin_is_on_path_only_if_the_start_command_needs_it() -> None:
    """npm does not create the directory if no package has an executable."""
    for start, expected in (("node server.js", None), ("next start", ["app/node_modules/.bin"])):
        package = f'{{"dependencies": {{"express": "4"}}, "scripts": {{"start": "{start}"}}}}'
        plan = loads(
            generate_plan_for({"package.json": package, "server.js": EXPRESS}).files["plan.toml"],
            thing="plan.toml",
        )
        assert plan["package"].get("bin_dirs") == expected
        assert ('mkdir -p "$out/app/node_modules/.bin"' in str(plan)) == bool(expected)
