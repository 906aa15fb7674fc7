"""Tests for the file names that are excluded from packages by default."""

from __future__ import annotations

from builder.plan.private_names import ExclusionReason, find_exclusion_reason

NAMES_BY_REASON = {
    ExclusionReason.CREDENTIALS: """
        .env .ENV .env.local .env.production.local .env-prod .env_old .env~ .envrc prod.env .npmrc .netrc _netrc .pypirc .htpasswd
        .git-credentials .pgpass server.pem server.key Server.KEY cert.p12 cert.pfx store.jks id_rsa id_ed25519 id_rsa_work id_ecdsa_sk
        .ssh/config .aws/credentials .config/gcloud/x .kube/config .docker/config.json credentials.json client_secret_1.json
        service-account.json serviceAccountKey.json secrets.yml prod.tfvars terraform.tfstate config/master.key sub/dir/.env
        .secrets .token db_password.txt github-token.txt .bash_history .settings.py.swp token.json prod.tfvars.json""",  # noqa: E501
    ExclusionReason.DATABASE: "dev.db db.sqlite3 db.sqlite3-wal app.db-journal x/y.sqlite dump.rdb",
    ExclusionReason.GENERATED: (
        "node_modules/x/index.js a/__pycache__/b.pyc .venv/bin/python .terraform/x "
        ".idea/workspace.xml"
    ),
    ExclusionReason.HISTORY: ".git/config sub/.hg/store",
    None: """
        .env.example .env.sample .example.env .env.production.template env.py env.d.ts env.example environment.ts id_rsa.pub key.py
        keys/index.ts .well-known/x .docker/php.ini .github/x.yml locales/en/auth.json captains-journal db.py results/views.py
        token/token.go tokens.json common-passwords.txt .secretlintrc""",  # noqa: E501
}


def test_file_names_map_to_exclusion_reasons() -> None:
    """Matching ignores case and depth. The names under `None` only look similar, and are kept."""
    for reason, names in NAMES_BY_REASON.items():
        assert {
            name: find_exclusion_reason(name.split("/")) for name in names.split()
        } == dict.fromkeys(names.split(), reason)
