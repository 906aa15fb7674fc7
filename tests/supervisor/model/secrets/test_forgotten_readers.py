"""Tests for pruning a secret's readers, the hosts for which the secret is encrypted.

Without proof that a host was terminated, it is pruned only if a rule admitted it and can do so
again.
"""

from supervisor.model.secrets import sealed
from supervisor.model.secrets.forgotten_readers import FORGOTTEN_KEPT, select_surplus

KEYS = [number.to_bytes(32, "little") for number in range(1000)]


def test_oldest_surplus_readers_are_pruned_unless_still_cluster_members():
    """The newest FORGOTTEN_KEPT readers that have left the cluster are kept.

    Of the three older readers, the first is still a member, so only the other two are pruned.
    """
    admitted = KEYS[: FORGOTTEN_KEPT + 3]
    # The ciphertext and each reader's encrypted key are placeholders.
    secret = sealed.SealedSecret(b"", dict.fromkeys(KEYS, bytes(80))).with_admitted(admitted)
    assert select_surplus(sealed.parse(secret.encode_body()), known_hosts={KEYS[0]}) == set(
        KEYS[1:3]
    )
