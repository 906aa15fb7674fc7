"""A new ring gets another database password, also in the variables that were copied from it."""

import pytest

from hart.runtime.database_url import URL_PATH, format_url
from stead.cli.project.exposed_secrets import renew_copied_password
from supervisor.model.backups.tasks import SavedGroup

FORMER = "0123456789abcdef" * 4
URL = format_url(FORMER, "127.0.0.1", 5432)


@pytest.mark.parametrize("stored", [FORMER, URL], ids=["password", "URL of Stead 0.5.0"])
def test_a_copy_of_the_url_gets_the_new_password(stored):
    secrets = {"env.DATABASE_URL": stored, "env.SQLALCHEMY_DATABASE_URI@1": URL}

    saved, password = renew_copied_password(SavedGroup(secrets=secrets, file_keys=(URL_PATH,)))

    assert password not in ("", FORMER)
    assert saved.secrets["env.SQLALCHEMY_DATABASE_URI@1"] == format_url(password, "127.0.0.1", 5432)


def test_a_url_that_the_user_has_set_stays():
    saved = SavedGroup(secrets={"env.DATABASE_URL@1": URL, "env.COPY@1": URL})

    assert renew_copied_password(saved) == (saved, "")
