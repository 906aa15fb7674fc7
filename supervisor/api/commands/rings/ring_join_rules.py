"""Handle `stead ring join-rules apply` and `show` (see ring/admission/core/rules.py).

Join rules determine which new hosts may enter the ring. The *join document* holds the key by whose
fingerprint a new host recognizes the ring. The general rules in table.py apply.
"""

from __future__ import annotations

from steadlib.wire import encode
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings import ring_token
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.model.messages.access import (
    ApplyJoinRules,
    GetJoinRules,
    JoinRulesApplied,
    JoinRulesText,
)
from supervisor.ring.admission.admission import read_join_document, read_rules_text
from supervisor.ring.admission.core.handshake import fingerprint
from supervisor.ring.admission.core.rules import DOCUMENT, read_rules
from supervisor.ring.admission.core.tokens import JoinDocument
from supervisor.ring.keyfiles import get_access_epoch
from supervisor.ring.write_retry import retry_on_stale_write


@handler()
async def apply(host: Host, request: ApplyJoinRules, _: ProgressCallback) -> JoinRulesApplied:
    """Validate and distribute a join rules file. An empty file admits no hosts."""
    text = request.text
    rules = read_rules(text, subject=request.file, is_new=True)

    @retry_on_stale_write
    async def ensure_join_document() -> JoinDocument:
        document = ring_token.get_join_document(host)
        if read_join_document(host.ring) is None:
            await ring_token.store_join_document(host, document)
        return document

    join_document = await ensure_join_document()
    await host.ring.put(
        DOCUMENT,
        encode(
            {
                "text": text,
                "by": request.by,
                "at": clock.wall(),
                "epoch": get_access_epoch(host.records),
            }
        ),
        expect=None,
        requested=True,
    )
    return JoinRulesApplied(
        ring=host.ring.name,
        rules=len(rules.hosts),
        fingerprint=fingerprint(join_document.signing_key.public_key),
    )


@handler()
async def show(host: Host, request: GetJoinRules, _: ProgressCallback) -> JoinRulesText:
    """Return the join rules file exactly as it was applied."""
    document = read_join_document(host.ring)
    return JoinRulesText(
        ring=host.ring.name or None,
        fingerprint=None if document is None else fingerprint(document.signing_key.public_key),
        text=read_rules_text(host.ring),
    )
