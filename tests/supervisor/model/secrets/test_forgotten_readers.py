"""Only the readers that rules can admit again are dropped without evidence of termination."""

from supervisor.model.secrets import sealed
from supervisor.model.secrets.forgotten_readers import FORGOTTEN_KEPT, select_surplus

KEYS = [number.to_bytes(32, "little") for number in range(1000)]


def test_the_oldest_admitted_readers_are_dropped_unless_they_are_members():
    admitted = KEYS[: FORGOTTEN_KEPT + 3]
    secret = sealed.SealedSecret(b"", dict.fromkeys(KEYS, bytes(80))).with_admitted(admitted)
    assert select_surplus(sealed.parse(secret.encode_body()), {KEYS[0]}) == set(KEYS[1:3])
