"""Hooks work without the program `hab`, and as a service's own user."""

import pytest

from builder.steps.hook_commands import replace_hab_commands, replace_owner


@pytest.mark.parametrize(
    ("hook", "expected"),
    [
        ("$(hab pkg path core/node)/bin", '{{pkgPathFor "core/node"}}/bin'),
        ('cd `hab pkg path "me/app"`', "cd {{pkg.path}}"),
        ("exec hab pkg exec core/node npm start", "exec npm start"),
        ("hab pkg binlink core/node node -d /usr/bin", "true node -d /usr/bin"),
        ("$(hab pkg path core/other)", None),
        ("hab pkg exec core/node18 node", None),
    ],
)
def test_only_the_package_and_its_dependencies_are_reached_without_hab(hook, expected):
    replaced = replace_hab_commands(hook.encode(), ["core/node"], "me/app")
    assert replaced.decode() == (expected or hook)


def test_only_the_owner_hab_becomes_the_services_user():
    assert replace_owner(b"chown -R hab:hab x") == b"chown -R {{pkg.svc_user}}:{{pkg.svc_group}} x"
    assert replace_owner(b"chown habit x; chown root hab x") == b"chown habit x; chown root hab x"
