"""The decision logic that `make mutants` changes, and the places of its tests."""

from pathlib import Path

PROJECT = Path(__file__).resolve().parents[3]

SOURCES = (
    # Rollouts, turns and leases
    "supervisor/cluster/rollout/core/*.py",
    "supervisor/model/groups/turns.py",
    "supervisor/model/groups/capacity.py",
    "supervisor/cluster/lease/core/*.py",
    # Record merging
    "supervisor/gossip/records/records.py",
    "supervisor/gossip/concurrency/*.py",
    # Fleet convergence
    "supervisor/fleet/core/*.py",
    "supervisor/fleet/secrets/rules.py",
    # Signature checks
    "hart/artifact.py",
    "hart/evidence/bundle.py",
    "depot/channel_state.py",
    "supervisor/model/lock/ssh_keys.py",
    "supervisor/ring/lock/core/authority.py",
    "supervisor/ring/lock/core/proofs.py",
    # The choice of a backup
    "supervisor/backups/snapshots.py",
    "supervisor/backups/log_catalog.py",
    "supervisor/backups/*retention.py",
    "supervisor/backups/newest_backup.py",
    "supervisor/backups/restore_choice.py",
)

TESTS = (
    "tests/supervisor/cluster/rollout",
    "tests/supervisor/cluster/lease",
    "tests/sim/test_rollout_scenarios.py",
    "tests/supervisor/cli/test_rollout.py",
    "tests/supervisor/api/commands/test_lease.py",
    "tests/supervisor/model/groups/test_turns.py",
    "tests/supervisor/model/groups/test_capacity.py",
    "tests/supervisor/gossip/records",
    "tests/supervisor/gossip/concurrency",
    "tests/supervisor/ring/test_displaced_writes.py",
    "tests/supervisor/fleet",
    "tests/hart/test_artifact.py",
    "tests/hart/archive/test_blocks.py",
    "tests/hart/evidence",
    "tests/depot/test_channel_state.py",
    "tests/depot/client/signed_channels",
    "tests/supervisor/ring/lock",
    *(
        f"tests/supervisor/backups/test_{name}.py"
        for name in ("snapshots_and_retention", "log_catalog", "restore_choice")
    ),
)


def expand(patterns: tuple[str, ...]) -> list[Path]:
    paths = []
    for pattern in patterns:
        matches = sorted(PROJECT.glob(pattern))
        assert matches, f"{pattern} matches nothing. Update {__file__}."
        paths += matches
    return paths
