"""The option that the commands for certificates share."""

import click

for_option = click.option(
    "--for",
    "hosts",
    metavar="HOST,HOST",
    help=(
        "Hosts that can read the private keys [default: the hosts that can read the group's "
        "secrets]."
    ),
)
