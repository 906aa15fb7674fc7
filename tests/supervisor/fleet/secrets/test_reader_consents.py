"""Test how long a consent to new readers lasts."""

from msgspec.structs import replace

from supervisor.fleet.secrets.reader_consents import LIFETIME_S, Consent, ConsentFile

CONSENT = Consent(
    group="web.default",
    public_keys=(bytes(32),),
    stamps={"password": 1.5},
    removals=(bytes(36),),
    needs_lock=False,
    given_at=0,
)


def test_a_consent_expires():
    assert CONSENT.is_valid(LIFETIME_S - 1, is_locked=False)
    assert not CONSENT.is_valid(LIFETIME_S, is_locked=False)


def test_the_consent_of_a_token_ends_with_the_lock():
    consent = replace(CONSENT, needs_lock=True)
    assert consent.is_valid(1, is_locked=True)
    assert not consent.is_valid(1, is_locked=False)


def test_consents_survive_a_restart_unless_their_file_is_damaged(tmp_path):
    path = tmp_path / "consents"
    ConsentFile(path).save([CONSENT])
    assert ConsentFile(path).consents == [CONSENT]
    path.write_bytes(path.read_bytes()[:-1])
    assert ConsentFile(path).consents == []
