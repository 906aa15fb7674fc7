"""Tests for partials (`{{> name}}`), with which one configuration template includes another."""

import pytest

from hart.template.engine import compile_template
from steadlib.errors import LimitError, TemplateError
from supervisor.model.template_rendering.templates import load_templates
from tests.support.builder.workshop import Workshop

PARTIALS = {
    "port": "{{cfg.port}}",
    "conf.d/lines.conf": "a: 1\n{{#if cfg.port}}\nb: {{> port}}\n{{/if}}\n",
    "item": "{{@index}}={{host}};",
    "loop": "{{> loop}}",
    "typo": "\n\n\n{{cfg.prot}}",
    "large": "x" * 100_000,
    "wordy": "{{cfg.port}}" * 1000,
}
CONTEXT = {"cfg": {"port": 81, "hosts": ["a", "b"]}}


def compile_with_partials(text):
    return compile_template(text, name="main", strict=True, find_partial=PARTIALS.get)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("listen {{> port}};", "listen 81;"),
        ('a {{~> "port" ~}} b', "a81b"),
        ("top:\n  {{> conf.d/lines.conf}}\nend", "top:\n  a: 1\n  b: 81\nend"),
        ("{{#each cfg.hosts as |host|}}{{> item}}{{/each}}", "0=a;1=b;"),
        (r"\{{> port}}{{!-- {{> loop}} --}}", "{{> port}}"),
    ],
)
def test_a_partial_is_rendered_in_place(text, expected):
    assert compile_with_partials(text).render(CONTEXT) == expected


def test_a_template_depends_on_the_values_that_its_partials_read():
    assert compile_with_partials("{{> port}}").may_read("cfg", "port")


@pytest.mark.parametrize("tag", ["{{> missing}}", "{{> port cfg}}", "{{>}}", "{{> typo}}"])
def test_an_error_points_to_the_including_line(tag):
    with pytest.raises(TemplateError) as caught:
        compile_with_partials(f"\n{tag}").render(CONTEXT)
    assert (caught.value.data["name"], caught.value.data["line"]) == ("main", 2)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("{{> loop}}", TemplateError),
        ("{{>large}}" * 99, LimitError),
        ("{{>wordy}}" * 21, LimitError),
    ],
    ids=["depth", "size", "tokens"],
)
def test_the_expansion_is_limited(text, error):
    with pytest.raises(error):
        compile_with_partials(text)


def test_hooks_cannot_use_partials():
    with pytest.raises(TemplateError):
        compile_template("{{> port}}", name="run", strict=True, hook=True)


def test_a_supervisor_renders_the_partials_of_a_built_package(tmp_path):
    workshop = Workshop(tmp_path)
    plan = workshop.plan(
        "[package]\nname = 'web'\nversion = '1'\n[service]\nrun = 'true'\n",
        default_dot_toml="port = 80",
        config__parts__common="listen {{cfg.port}};",
        config__site="server { {{> parts/common}} }",
    )
    package = workshop.install(workshop.build(plan, sandbox=False))
    files = load_templates(package.path, config_from=None, strict=True).render(CONTEXT)
    assert files["config/site"] == b"server { listen 81; }"
    # This file would mark the package as incompatible with Habitat's supervisor.
    assert not (package.path / "STEAD_ONLY").exists()
