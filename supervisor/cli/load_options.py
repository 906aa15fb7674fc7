"""The options of `stead svc load`, grouped by their section in the --help output.

`stead sup run IDENT` accepts the same options but hides them from its help.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from hart.runtime.resource_limits import normalize_amount
from steadlib.cli.sections import with_options
from steadlib.messages import from_plain
from supervisor.base.control.names import parse_service_name
from supervisor.cli.setting_options import build_option_table, build_request_fields
from supervisor.model.messages.service import OPTION_SETTINGS, LoadOptions
from supervisor.model.spec.update_policy import POLICY_BY_KEY

LOAD_OPTIONS: Final = build_option_table(OPTION_SETTINGS | POLICY_BY_KEY)
load_options = with_options(LOAD_OPTIONS)
hidden_load_options = with_options(LOAD_OPTIONS, hidden=True)


def read_load_options(parameters: Mapping[str, object]) -> LoadOptions:
    """Convert Click's parsed parameters to LoadOptions, normalizing Habitat-style names."""
    options = from_plain(build_request_fields(parameters), LoadOptions, thing="the command line")
    for names in filter(None, (options.after, options.requires_ready)):
        # Reduce NAME.GROUP to NAME. An empty name, which clears the list, is kept.
        names[:] = [parse_service_name(name)[0] if name else name for name in names]
    if options.binds:
        options.binds = [bind.partition("@")[0] for bind in options.binds]  # Drop the organization.
    if options.limits:
        limits = (limit.partition("=") for limit in options.limits)
        options.limits = [
            name + equals + normalize_amount(name, value) for name, equals, value in limits
        ]
    return options
