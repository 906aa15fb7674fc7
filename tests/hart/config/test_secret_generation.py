"""The format of generated secrets."""

from base64 import b64decode

from hart.config.secret_generation import generate_secret


def test_generated_key_has_the_format_that_its_framework_requires() -> None:
    """Laravel requires exactly 32 bytes. Phoenix needs at least 64 characters and Django 50."""
    for key in ("APP_KEY", "app_key", "env.APP_KEY"):
        kind, _, value = generate_secret(key).partition(":")
        assert (kind, len(b64decode(value, validate=True))) == ("base64", 32)
    assert len(generate_secret("env.SECRET_KEY_BASE")) == 64
    assert generate_secret() != generate_secret()
