"""Grant a service group's secrets to hosts whose AWS identity matches the group's rules.

This is intended for hosts started by an Auto Scaling group. It uses two kinds of record:

    group/<service.group>/secret-rules  {"text": rules in join-rule syntax, "by": user, "at": s}
    member/<id>/identity                {"groups": [group, …], "proof": signature for AWS}

A host that was started with `--aws-identity` publishes a proof while its services are waiting for
secrets. The proof is bound to the ring and to the host's key, so other members cannot reuse it.

A reader, meaning a host that can already decrypt the secrets, has AWS verify the proof and then
encrypts the secrets for the new host as well. The live reader with the lowest member ID does this,
and the next one takes over if it takes too long.

Rules apply to a secret only if one of that secret's readers wrote them, so no other host can grant
itself access.

The write that adds a reader also drops those that are gone, so that a secret does not fill up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, Final

from steadlib.clouds.registry import Feature
from steadlib.errors import ConflictError, FormatError, InputError, SteadError, with_next
from steadlib.limits import JOIN_RULES_BYTES, RING_FACT_MAX, RING_FILE_MAX
from steadlib.listing import summarize_names
from steadlib.wire import decode_map, encode
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import Records
from supervisor.model.cloud import Clouds
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.secrets import sealed
from supervisor.model.secrets.forgotten_readers import select_surplus
from supervisor.model.secrets.reader import Secrets
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.secrets.restrictions import may_read
from supervisor.ring.admission.core.rules import JoinRules, read_rules
from supervisor.ring.member import Ring

POLL_INTERVAL_S: Final = 2.0  # The interval for polling for hosts that request secrets.
# The delay before the next reader handles a request. It allows for one AWS call and one round of
# gossip.
TAKEOVER_DELAY_S: Final = 10.0
# The delay before retrying a proof that was rejected or could not be verified.
RETRY_DELAY_S: Final = 60.0
# The interval at which a waiting host renews its proof. AWS accepts a signature for 15 minutes.
PROOF_RENEWAL_S: Final = 600.0
LOGGED_ERRORS_MAX: Final = 1024  # Beyond this, the oldest errors may be logged again.
FACT_NAME: Final = "identity"  # The name of the record in which a host publishes its proof.
# The kind of proof that `--aws-identity` provides. Other kinds are not bound to the host's key.
PROOF_KIND: Final = "aws-sts"


def rules_key(group: str) -> str:
    return f"group/{group}/secret-rules"


def encode_rules(text: str, author: str, at: float) -> bytes:
    """Validate the rules and serialize them as a document body.

    Raise FormatError or LimitError if they are invalid or cannot match an aws-sts proof.
    """
    if any(not rule.role for rule in read_rules(text, subject="rules").hosts):
        raise FormatError(
            "rules",
            "each rule must specify a role, because only a role's signature is bound to a single "
            "host",
        )
    return encode({"text": text, "by": author, "at": at})


def keeps_readers_in_rollback(
    records: Records, group: str, secret: sealed.SealedSecret, *, has_role_keys: bool
) -> bool:
    """Return whether a secret has a fallback that its readers can read, or can request by a rule.

    No host may encrypt the fallback for them unasked, because any host could have attached it.
    """
    if secret.fallback is None:
        return False
    has_rules = bool(read_rules_text(records.get(rules_key(group))))
    instances = secret.list_admitted() if has_role_keys else ()  # They admit themselves again.
    return has_rules or secret.readers.keys() - instances <= secret.fallback.readers.keys()


def find_terminated_readers(ring: Ring, group: str) -> frozenset[sealed.PublicKey]:
    """Return the terminated hosts that the next version of a group's secret can leave out."""
    terminated = ring.terminated_hosts.find(ring.members, ring.records)
    return terminated - _find_required_readers(ring.records, group)


def find_gone_readers(ring: Ring, group: str, secret: sealed.SealedSecret) -> set[sealed.PublicKey]:
    # After a restart, the member table lacks the peers that have not responded yet.
    announcements = (*ring.saved_announcements, *(peer.announcement for peer in ring.members))
    known_hosts = {announcement.public_key for announcement in announcements}
    known_hosts |= _find_required_readers(ring.records, group)
    return select_surplus(secret, known_hosts) | find_terminated_readers(ring, group)


def _find_required_readers(records: Records, group: str) -> set[sealed.PublicKey]:
    """Return the rules' author, unless an operator's signature makes the rules apply."""
    rules = records.get(rules_key(group))
    return set() if records.is_locked or rules is None or rules.body is None else {rules.author}


def read_rules_text(record: Record | None) -> str:
    """Return the text of a rules document, or an empty string if there is none.

    Raise FormatError or LimitError if the document is invalid.
    """
    if record is None or record.body is None:
        return ""
    text = decode_map(record.body, subject="rules", limit=RING_FILE_MAX).get("text")
    if not isinstance(text, str) or len(text) > JOIN_RULES_BYTES:
        raise FormatError("rules", "have no text field, or it exceeds the size limit")
    return text


def compute_binding(ring: bytes, public_key_of_host: sealed.PublicKey) -> bytes:
    """Return the value that a host signs to bind its proof to this purpose, ring and member."""
    return blake2b(
        encode(["secrets", ring, public_key_of_host]), digest_size=32, person=b"stead identity"
    ).digest()


def find_unreadable_groups(
    records: Records, own_key: sealed.PublicKey, required: frozenset[tuple[str, str]]
) -> list[str]:
    """Return the groups with required secrets that exist but that this member cannot read.

    The required secrets are given as (group, name) pairs.
    """
    groups = set()
    for group, name in required:
        try:
            secret = sealed.get_stored_secret(records, group, name)
        except InputError:
            continue
        if secret is not None and own_key not in secret.readers:
            groups.add(group)
    return sorted(groups)


def iter_secret_requests(
    records: Records, members: list[RingMember], group: str
) -> Iterator[tuple[RingMember, Mapping[Any, Any]]]:
    """Yield each member that requests the group's secrets, together with its proof."""
    for member in members:
        fact = read_host_fact(records, member.id, FACT_NAME)
        if fact is None or fact.body is None:
            continue
        try:
            request = decode_map(fact.body, subject=FACT_NAME, limit=RING_FACT_MAX)
        except InputError:
            continue
        match request:
            case {"groups": list(groups), "proof": dict(proof)} if group in groups:
                yield member, proof


class SecretPermits(HostPart):
    """The component that requests secrets for this host and grants them to other hosts.

    `say(subject, message)` writes to the journal.
    """

    name = "readers of secrets"

    def __init__(
        self,
        ring: Ring,
        clouds: Clouds,
        secrets: Secrets,
        *,
        sends_proof: bool,
        say: Callable[[str, str], None],
    ) -> None:
        self._ring = ring
        self._clouds = clouds
        self._secrets = secrets
        self._sends_proof = sends_proof
        self._log = say
        # The published request, the groups that it names, and when its proof was created.
        self._fact = b""
        self._requested_groups: list[str] = []
        self._proven_at = 0.0
        # The time at which each proof was first seen, by group and signature.
        self._first_seen_at: dict[tuple[str, str], float] = {}
        # The time at which each proof was last rejected or could not be verified.
        self._last_tried_at: dict[tuple[str, str], float] = {}
        self._logged_errors: dict[str, str] = {}  # The last error logged for each host and group.

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        return {FACT_NAME: self._fact} if self._fact else {}

    async def run(self) -> None:
        while True:
            await sleep_until_tick(POLL_INTERVAL_S)
            if self._sends_proof:
                with self._log_errors("secrets"):
                    await self._request_secrets()
            self._forget_old_requests()
            for group in self._find_groups_with_rules():
                with self._log_errors(group):
                    await self._handle_requests(group)

    def _forget_old_requests(self) -> None:
        for entries in (self._first_seen_at, self._last_tried_at):
            for request in list(entries):
                if clock.now() - entries[request] > 2 * PROOF_RENEWAL_S:
                    del entries[request]
        for subject in list(self._logged_errors)[:-LOGGED_ERRORS_MAX]:
            del self._logged_errors[subject]

    @contextmanager
    def _log_errors(self, subject: str, prefix: str = "") -> Iterator[None]:
        """Suppress an error and write it to the journal, unless it repeats the previous error."""
        try:
            yield
        except (SteadError, OSError) as error:
            text = f"{prefix}{with_next(error)}"
            if self._logged_errors.get(f"{subject} {prefix}") != text:
                self._log(subject, text)
            self._logged_errors[f"{subject} {prefix}"] = text

    async def _request_secrets(self) -> None:
        """Publish a proof while secrets are missing."""
        public_key = self._ring.identity.key.public_key
        records = self._ring.records
        groups = find_unreadable_groups(records, public_key, self._secrets.list_ring_secrets())
        now = clock.now()
        if groups == self._requested_groups and (
            not groups or now - self._proven_at < PROOF_RENEWAL_S
        ):
            return
        fact = b""
        if groups:
            proof = await self._clouds.get_provider(Feature.IDENTITY, PROOF_KIND).identity.prove(
                PROOF_KIND, compute_binding(records.ring, public_key)
            )
            fact = encode({"groups": groups, "proof": proof})
        # The state is only updated on success, so the next poll retries after an error.
        self._requested_groups, self._proven_at, self._fact = groups, now, fact
        self._ring.publish()

    def _find_groups_with_rules(self) -> list[str]:
        """Return the service groups that have secret rules."""
        return [
            key.split("/")[1]
            for key in self._ring.records.keys("group/")
            if key.endswith("/secret-rules")
        ]

    async def _handle_requests(self, group: str) -> None:
        """Encrypt the group's secrets for the hosts that its rules permit."""
        records, member_key = self._ring.records, self._ring.identity.key
        record = records.get(rules_key(group))
        if record is None or record.body is None:
            return
        stored_secrets = {
            name: secret
            for name in sealed.list_secret_names(records, group)
            if (secret := sealed.get_stored_secret(records, group, name)) is not None
        }
        # This host must be a reader, and so must the rules' author unless an operator signed them.
        trusted = {member_key.public_key} | _find_required_readers(records, group)
        grantable = {
            name: secret
            for name, secret in stored_secrets.items()
            if trusted <= secret.readers.keys()
        }
        if not grantable:
            return
        for member, proof in list(iter_secret_requests(records, self._ring.list_peers(), group)):
            public_key_of_host = member.announcement.public_key
            missing = {
                name: secret
                for name, secret in grantable.items()
                if public_key_of_host not in secret.readers
                and may_read(records, group, name, public_key_of_host)
            }
            if public_key_of_host in get_removed_readers(records, group):
                continue
            if missing and self._is_due(group, str(proof.get("signature")), missing):
                self._last_tried_at[group, str(proof.get("signature"))] = clock.now()
                with self._log_errors(
                    group, f"{member.display_name} is not allowed to read the group's secrets: "
                ):
                    rules = read_rules(read_rules_text(record))
                    await self._grant_access(group, member, proof, rules, missing)

    def _is_due(
        self, group: str, signature: str, missing: Mapping[str, sealed.SealedSecret]
    ) -> bool:
        """Return whether this host should verify the proof now.

        Readers take turns in order of member ID. A rejected proof is retried later, because rules,
        tags and permissions can change.
        """
        first_seen_at = self._first_seen_at.setdefault((group, signature), clock.now())
        live_ids = {member.id for member in self._ring.list_peers()} | {self._ring.identity.key.id}
        reader_ids = frozenset().union(*(secret.get_reader_ids() for secret in missing.values()))
        live_readers = sorted(reader_ids & live_ids)
        tried_at = self._last_tried_at.get((group, signature), float("-inf"))
        now = clock.now()
        if now - tried_at < RETRY_DELAY_S:
            return False
        position = live_readers.index(self._ring.identity.key.id)
        return now - first_seen_at >= position * TAKEOVER_DELAY_S

    async def _grant_access(
        self,
        group: str,
        member: RingMember,
        proof: Mapping[Any, Any],
        rules: JoinRules,
        missing: Mapping[str, sealed.SealedSecret],
    ) -> None:
        """Verify a member's proof against the rules, and encrypt the `missing` secrets for it."""
        records = self._ring.records
        member_key = self._ring.identity.key
        public_key_of_host = member.announcement.public_key
        verifier = self._clouds.get_provider(Feature.IDENTITY, PROOF_KIND).identity
        identity = await verifier.identify(
            rules,
            {**proof, "kind": PROOF_KIND},
            compute_binding(records.ring, public_key_of_host),
            clock.wall(),
        )
        for name, secret in missing.items():
            current = records.get(sealed.record_key(group, name))
            # Skip a secret that was changed while AWS was verifying the proof.
            if current is not None and sealed.get_stored_secret(records, group, name) == secret:
                shared = sealed.change_readers(
                    secret,
                    group,
                    name,
                    member_key,
                    add=[public_key_of_host],
                    gone=find_gone_readers(self._ring, group, secret),
                    keeps_data_key=records.is_locked,
                ).with_admitted([*secret.list_admitted(), public_key_of_host])
                try:
                    await self._ring.put(
                        current.key, shared.encode_body(), expect=current.version.major
                    )
                except ConflictError:  # Another reader or an operator changed the secret first.
                    self._last_tried_at.pop((group, str(proof.get("signature"))), None)
                    return
                if dropped := secret.get_reader_ids() - shared.get_reader_ids():
                    hosts = summarize_names(sorted(reader.hex()[:8] for reader in dropped))
                    self._log(group, f"dropped former hosts from the readers of {name}: {hosts}")
        self._log(
            group,
            f"granted {member.display_name} access to the group's secrets: {identity.description}",
        )
