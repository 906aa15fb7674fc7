"""The form for editing a group's configuration, reviewing the diff and applying it.

- A host that runs the group supplies the values, redacted for the operator's role. The same host
  validates the change and applies it with `config apply`.
- The form records the configuration on which it is based. If that configuration has changed,
  nothing is applied, and the form is shown again with the new values and the user's input.
- Only edits that the user has previewed are applied. Later edits lead to another preview.
- The page does not update live, so the user's input is never overwritten.
- The page is never cached, because it may contain a secret that the user has just entered.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import Final
from urllib.parse import quote, urlencode

from aiohttp import web
from msgspec import Struct

from hart.toml import dumps, loads
from steadlib.errors import ConflictError, SteadError, UnavailableError, UsageError
from supervisor.features.web_base.context import PageContext
from supervisor.features.web_base.rendering import format_hostnames, render_page, see_other
from supervisor.features.web_ui.config_edit import (
    ConfigEdit,
    build_edit_from_fields,
    build_edit_from_text,
    format_config,
)
from supervisor.features.web_ui.group import query_member
from supervisor.model.groups.config_form import format_inline_toml
from supervisor.model.messages.config import (
    ApplyConfig,
    ConfigForm,
    FormField,
    GetConfigForm,
    ServiceEffect,
)
from supervisor.model.messages.remote import GetCallOutcome
from supervisor.ring.remote_commands import permissions

# The timeout of one request. Two must fit within a connection's time limit.
REQUEST_TIMEOUT_S: Final = 10.0
WHOLE_CONFIG_KEY: Final = ""  # A pseudo-key that stands for the entire configuration as TOML.


class Draft(Struct, frozen=True, kw_only=True):
    """The user's edits, consisting of new text by key and the keys to reset to defaults."""

    entered_texts: Mapping[str, str]  # The text that the user entered, by key.
    unset_keys: tuple[str, ...]

    @classmethod
    def from_form(cls, form: Mapping[str, str]) -> Draft:
        """Read the edits from a submitted form.

        A key is edited if its `value:KEY` field does not match the digest in `was:KEY`, and reset
        if `unset:KEY` is present.
        """
        texts = {
            name.removeprefix("value:"): text.replace("\r\n", "\n")
            for name, text in form.items()
            if name.startswith("value:")
        }
        return cls(
            entered_texts={
                key: text for key, text in texts.items() if digest(text) != form.get(f"was:{key}")
            },
            unset_keys=tuple(
                name.removeprefix("unset:") for name in form if name.startswith("unset:")
            ),
        )

    def compute_digest(self) -> str:
        return digest([self.entered_texts, self.unset_keys])


def digest(value: object) -> str:
    return blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=8).hexdigest()


async def handle_request(context: PageContext, group: str) -> web.Response:
    """Show the form, review the submitted edits, or apply them."""
    permissions.require_role(
        context.operator, {"command": "config apply"}, context.host.remote.roles
    )
    form = context.form
    # Only the apply button sends `reviewed`, which is the digest of the draft in the preview. The
    # `id` is 32 hex digits that identify the command.
    is_applying = "reviewed" in form
    if is_applying and not re.fullmatch(r"[0-9a-f]{32}", form.get("id", "")):
        raise UsageError("form", "is missing the field id", next="reload the page")
    hostname, current_form = await _fetch_form(context, group)
    draft = Draft.from_form(form)
    is_unreviewed = is_applying and form["reviewed"] != draft.compute_digest()
    # The field `seen` holds the digest of the configuration that the user was shown.
    current_digest = digest([current_form.expected_version, current_form.config])
    is_outdated = bool(form) and form.get("seen") != current_digest
    review: ServiceEffect | None = None
    error: SteadError | None = None
    try:
        if is_applying:
            outcome = await context.send(GetCallOutcome(form["id"]), on=current_form.member)
            if outcome.state:  # The form was submitted twice.
                return _redirect_to_outcome(group, current_form.member, form["id"])
        if is_outdated:
            raise ConflictError(
                f"configuration of {group}",
                "was changed while this form was open, so nothing was applied",
                next="check the current values below, then review the changes again",
            )
        if edit := _build_edit(draft, current_form.fields or [], current_form):
            if is_applying and not is_unreviewed:
                return await _apply(context, group, current_form, edit)
            review = await _review(context, group, current_form, edit)
    except SteadError as caught_error:
        error = caught_error
    values = {
        **_build_form_values(context, group, current_form, draft),
        "host": hostname,
        "seen": current_digest,
        "outdated": is_outdated,
        "review": review,
        "unreviewed": is_unreviewed,
        "error": error,
    }
    status = 200
    if error is not None:
        status = 409 if isinstance(error, ConflictError) else 400
    return render_page("configuration.html", values, status)


def _build_form_values(
    context: PageContext, group: str, current_form: ConfigForm, draft: Draft
) -> dict[str, object]:
    """Return the template's values for the current configuration and the user's input."""
    fields = current_form.fields or []
    return {
        "operator": context.operator,
        "group": group,
        "hosts": format_hostnames(
            sorted(member.sys.hostname for member in context.host.census.reachable_members(group))
        ),
        "present": current_form,
        "digest": digest,
        # A function that formats a value in full, without truncating it.
        "whole": lambda value: "(not set)" if value is None else format_inline_toml(value),
        "declared": fields,  # The fields that the package's schema declares.
        "as_toml": not fields or context.query("as") == "toml",
        "text": format_config(_get_displayed_config(current_form)),
        "draft": draft,
        "why": context.form.get("why", ""),  # The user's reason, for the history.
        "sent": bool(context.form),  # Whether the user has submitted the form.
    }


async def _fetch_form(context: PageContext, group: str) -> tuple[str, ConfigForm]:
    """Fetch the form's values from a group member and return its hostname and reply.

    A form keeps using the same host, because other hosts may have different local values.
    """
    reachable = context.host.census.reachable_members(group)
    same_host = [member for member in reachable if member.sys.member_id == context.form.get("on")]
    members = same_host or reachable
    hint = f"stead config apply {group} FILE"
    with suppress(TimeoutError):
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            hostname, current_form = await query_member(
                context, members, GetConfigForm(group=group)
            )
        if current_form is not None:
            return hostname, current_form
    raise UnavailableError(
        f"configuration of {group}",
        "cannot be edited here: no host that runs the group is responding",
        next=hint,
    )


def _get_displayed_config(current_form: ConfigForm) -> Mapping[str, object]:
    """Return the displayed configuration with TOML dates preserved."""
    return (
        loads(current_form.toml, thing="the configuration")
        if current_form.toml is not None
        else current_form.config
    )


def _build_edit(draft: Draft, fields: list[FormField], current_form: ConfigForm) -> ConfigEdit:
    if WHOLE_CONFIG_KEY in draft.entered_texts:
        return build_edit_from_text(
            _get_displayed_config(current_form),
            draft.entered_texts[WHOLE_CONFIG_KEY],
            current_form.group_keys,
        )
    return build_edit_from_fields(
        fields, draft.entered_texts, draft.unset_keys, current_form.group_keys
    )


def _build_request(
    context: PageContext,
    group: str,
    current_form: ConfigForm,
    edit: ConfigEdit,
    *,
    dry_run: bool = False,
) -> ApplyConfig:
    body = dumps(edit.values).encode()
    reason = context.form.get("why", "")
    return ApplyConfig(
        group=group,
        body=body,
        unset=[*edit.unset],
        expected_version=current_form.expected_version,
        operator_reason=reason,
        wait_s=0,
        dry_run=dry_run,
    )


async def _review(
    context: PageContext, group: str, current_form: ConfigForm, edit: ConfigEdit
) -> ServiceEffect | None:
    """Do a dry run and return its effect on the service of the form's host."""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            result = await context.send(
                _build_request(context, group, current_form, edit, dry_run=True),
                on=current_form.member,
            )
    except TimeoutError:
        raise UnavailableError(
            "the change",
            f"could not be validated within {REQUEST_TIMEOUT_S:g} s",
            next="review the changes again",
        ) from None
    return next(iter(result.effects), None) if result.changed else None


async def _apply(
    context: PageContext, group: str, current_form: ConfigForm, edit: ConfigEdit
) -> web.Response:
    try:
        with suppress(TimeoutError):  # The command keeps running after the timeout.
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                await context.send(
                    _build_request(context, group, current_form, edit),
                    on=current_form.member,
                    call_id=context.form["id"],
                )
    except SteadError as error:
        if not error.data.get("lost"):  # If only the response was lost, the command may have run.
            raise
    return _redirect_to_outcome(group, current_form.member, context.form["id"])


def _redirect_to_outcome(group: str, member: str, call_id: str) -> web.Response:
    """Redirect to the group's page, which shows the command's outcome and progress."""
    outcome = {
        "did": call_id,
        "on": member,  # The host that runs the command.
        # The message to show if the command succeeds.
        "what": f"the new configuration of {group} is saved and is being distributed to its hosts",
    }
    return see_other(f"/groups/{quote(group)}?{urlencode(outcome, quote_via=quote)}")
