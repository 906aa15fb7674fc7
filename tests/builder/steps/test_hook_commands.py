"""Hooks work without the program `hab`, and as a service's own user."""

import subprocess

import pytest

from builder.steps.hook_commands import (
    HAB_OR_CURRENT_ACCOUNT,
    replace_hab_commands,
    replace_owner,
    replace_service_path,
)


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


@pytest.mark.parametrize(
    ("hook", "expected"),
    [
        ('chown -R "root:hab" hab', 'chown -R "root:G" hab'),
        ("chown hab.hab x; chgrp -R hab x", "chown U:G x; chgrp -R G x"),
        ("chown {{pkg.svc_user}}:hab x", "chown {{pkg.svc_user}}:G x"),
        (
            "chpst \\\n -U root:hab \\\n -u hab app -u hab",
            "chpst \\\n -U root:G \\\n -u U app -u hab",
        ),
        ("install -d -m 750 -o hab -g hab x", "install -d -m 750 -o U -g G x"),
        ("sudo -E -u hab psql -U hab", "sudo -E -u U psql -U hab"),
    ],
)
def test_hab_is_replaced_wherever_a_command_takes_an_account(hook, expected):
    assert replace_owner(hook.encode(), (b"U", b"G")).decode() == expected


@pytest.mark.parametrize(
    ("id_function", "expected"),
    [("id() { echo ${2:-me}; }", b"hab:hab\n"), ('id() { [ -z "$2" ] && echo me; }', b"me:me\n")],
)
def test_a_root_hook_uses_hab_only_if_the_host_has_it(id_function, expected):
    hook = replace_owner(b"chown hab:hab", HAB_OR_CURRENT_ACCOUNT).decode()
    script = f'{id_function}; chown() {{ echo "$1"; }}; {hook}'
    assert subprocess.check_output(["sh", "-c", script]) == expected


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        (b"root /hab/svc/{{pkg.name}}/data/;", b"root {{pkg.svc_path}}/data/;"),
        (b'cd "/hab/svc/web"', b'cd "{{pkg.svc_path}}"'),
        (b"/hab/svc/web-db/data /hab/svc/other /srv/hab/svc/web", None),
    ],
)
def test_the_fixed_path_of_the_service_follows_its_name(template, expected):
    assert replace_service_path(template, "web") == (expected or template)
