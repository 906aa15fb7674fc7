# The backup repository, for the backup job and for a restore by the init hook.
{{#each cfg.backup.env}}
export {{@key}}={{sh this}}
{{/each}}
export RESTIC_REPOSITORY={{sh cfg.backup.repository}} RESTIC_PASSWORD={{sh cfg.backup.password}}
export RESTIC_CACHE_DIR={{sh pkg.svc_var_path}}/restic
snapshot_to_restore={{sh cfg.backup.restore}}

# Restore the snapshot $1 into the new directory $2, and check its files and its WAL.
restore_snapshot() {
  mkdir -m 700 "$2" &&
    restic restore --quiet --no-cache --no-lock --tag postgresql,verified "$1" --target "$2" &&
    pg_verifybackup --quiet "$2" &&
    rm -f "$2"/.s.PGSQL.*.lock
}
