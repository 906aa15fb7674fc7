"""The base class of requests to a supervisor, and the roles that they require."""

from __future__ import annotations

from enum import StrEnum
from types import get_original_bases
from typing import Annotated, ClassVar, get_args, get_origin

from msgspec import Meta, Struct

from steadlib.limits import DURATION_MAX_S, RING_GENERATION_MAX
from steadlib.messages import from_plain

Duration = Annotated[float, Meta(ge=0, le=DURATION_MAX_S)]  # In seconds.
Revision = Annotated[int, Meta(ge=0, le=RING_GENERATION_MAX)]


class OperatorRole(StrEnum):
    """The permission level of an operator's token. Each role includes the preceding roles."""

    VIEW = "view"
    OPERATE = "operate"  # Start, stop and update services.
    ADMINISTER = "administer"  # Decide what runs and who has access, and read secrets.

    def includes(self, required: OperatorRole) -> bool:
        roles = list(OperatorRole)
        return roles.index(self) >= roles.index(required)


class Request[Reply](Struct, tag_field="command", omit_defaults=True, kw_only=True):
    """A command for a supervisor. The type argument is its reply, and the tag is its wire name.

    A request without a `required_role` is accepted only from the supervisor's own host.
    """

    required_role: ClassVar[OperatorRole | None] = None

    by: str = ""  # The name of the user who sent the request.
    # The supervisor sets this when it accepts an operator's token. It is None for a local request.
    unprivileged: bool | None = None

    @property
    def is_privileged(self) -> bool:
        """Whether the caller may see secrets: the control socket's owner, or an administrator."""
        return not self.unprivileged

    @property
    def is_remote(self) -> bool:
        """Whether the request came with an operator's token."""
        return self.unprivileged is not None

    @classmethod
    def command_name(cls) -> str:
        return str(cls.__struct_config__.tag)

    @classmethod
    def read_reply(cls, value: object) -> Reply:
        """Validate the result that a supervisor has returned for this kind of request."""
        # The reply type is the argument of the generic base class, as in `Request[Reply]`.
        bases = (base for ancestor in cls.__mro__ for base in get_original_bases(ancestor))
        reply_type: type[Reply] = next(get_args(base)[0] for base in bases if get_origin(base))
        return from_plain(value, reply_type, thing=f"the reply to `{cls.command_name()}`")


class GroupRequest[Reply](Request[Reply], kw_only=True):
    """A request about one service group, which may be given by the name of its service."""

    group: str
