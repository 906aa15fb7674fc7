"""The `stead maintenance` and `stead password` commands, which control access to a site."""

from __future__ import annotations

from stead.cli.project.options import env_option
from stead.files import project_directory
from stead.hosts import site_commands
from steadlib.cli import declare
from steadlib.cli.options import json_option
from supervisor.model.reverse_proxy import MAINTENANCE_KEY
from supervisor.model.site_access import PASSWORD_KEY, hash_password
lazy from stead.cli.project.site_rules import change_rule, require_password_setting


@declare.command(
    "maintenance",
    "Show a maintenance page instead of this project's site",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@site_commands.state_argument
@site_commands.message_option
@env_option
@json_option
def maintenance(state: str, message: str | None, environment: str, *, as_json: bool) -> None:
    """Turn the maintenance page on or off.

    While it is on, the reverse proxy responds to all requests with the page and status 503. The
    application and its workers keep running.

    Example:  stead maintenance on --message "Back at 10:00 UTC."
    """
    text = site_commands.choose_message(state, message)
    checkout = project_directory.find_project(environment)
    change_rule(checkout, "maintenance", MAINTENANCE_KEY, text)
    site_commands.show_maintenance(checkout.project.service, state, as_json=as_json)


@declare.command(
    "password",
    "Generate the password that protects this project's site",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@env_option
@json_option
def password(environment: str, *, as_json: bool) -> None:
    """Generate and print a new password for a site that has `password = true` in stead.toml.

    The previous password stops working. Visitors can enter any user name.

    Example:  stead password --env staging
    """
    new_password = site_commands.generate_password()
    checkout = project_directory.find_project(environment)
    require_password_setting(checkout.project)
    change_rule(checkout, "password", PASSWORD_KEY, hash_password(new_password))
    site_commands.show_password(new_password, as_json=as_json)
