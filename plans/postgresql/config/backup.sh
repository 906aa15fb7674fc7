# The backup job. It runs hourly, and takes a backup if one is due or its argument is `now`. The
# repository holds the time of the last backup, so that a new leader knows it.
set -eu
. {{sh pkg.svc_config_path}}/restic.sh
group={{sh svc.service}}.{{sh svc.group}}
interval_hours={{sh cfg.backup.interval_hours}}
copy={{sh pkg.svc_data_path}}/backup.tmp
fail() { echo "error: $1"; exit 1; }

case ${1:-} in
  now) [ -n "$RESTIC_REPOSITORY" ] || fail "there is no repository; set backup.repository of $group" ;;
  "") [ -n "$RESTIC_REPOSITORY" ] && [ "$interval_hours" != 0 ] || { echo "backups are off"; exit 0; } ;;
  *) fail "the only valid argument is: now" ;;
esac
[ -n "$RESTIC_PASSWORD" ] || fail "the repository needs a password; run: stead config apply --secret $group backup.password"
. {{sh pkg.svc_config_path}}/replication.sh
retry 300 test -e "$var/in-place" && retry 60 is_true "NOT pg_is_in_recovery()" ||
  fail "the server is not a running primary; run: stead svc status {{sh svc.service}}"
owner="$group-$(read_system_id .)"

snapshots=$(restic snapshots --no-lock --json --latest 1 --tag postgresql,verified) || {
  [ $? = 10 ] # restic's exit code for a missing repository
  restic init --quiet
  snapshots=[]
}
has_snapshot() {
  [ "$(echo "SELECT bool_or($1) FROM json_to_recordset(:'snapshots') AS (hostname text, time timestamptz)" |
    sql -v snapshots="$snapshots")" = t ]
}
# After the loss of all hosts, a new and empty database must not displace the real one's backups.
! has_snapshot "hostname <> '$owner'" ||
  fail "the repository has backups of another database or group; restore one, or choose another backup.repository"
if [ -z "${1:-}" ] && has_snapshot "time BETWEEN now() - interval '$interval_hours hours -30 minutes' AND now()"; then
  echo "the last backup is recent"
  exit 0
fi

remove_copy() {
  [ -z "${server:-}" ] || { kill -QUIT "$server" && wait "$server"; } 2>/dev/null || true
  server=
  rm -rf "$copy"
}
trap remove_copy EXIT
trap 'exit 1' INT TERM
remove_copy
require_space "$(sql -c "$size_query")"
restic unlock --quiet # This removes only stale locks.
forget() { restic forget --quiet --retry-lock 10m --host "$owner" --group-by host "$@"; }
forget --tag unverified --keep-last 1

started_at=$(date '+%F %T')
# With a slot, the copy could confirm synchronous commits.
pg_basebackup -h /proc/self/cwd -p {{sh cfg.port}} -U postgres --pgdata="$copy" --checkpoint=fast --no-slot --no-sync
summary=$(cd "$copy" && restic backup --quiet --json --retry-lock 10m --host "$owner" --time "$started_at" --tag postgresql,unverified .)
snapshot=$(echo "$summary" | sed -n 's/.*"snapshot_id":"\([0-9a-f]*\)".*/\1/p')
remove_copy

# Restore it and read every table, in a server that has no port, archiver or background worker.
restore_snapshot "$snapshot" "$copy" || fail "the new backup cannot be restored; run: restic check --read-data"
postgres -D "$copy" -c config_file="$config/postgresql.conf" -c data_directory="$copy" -c listen_addresses= \
  -c archive_mode=off -c max_worker_processes=0 -c max_logical_replication_workers=0 -c autovacuum=off \
  -c shared_buffers=32MB -c huge_pages=off -c fsync=off -c logging_collector=off &
server=$!
until (cd "$copy" && is_up); do
  kill -0 "$server" || fail "a server cannot start with the new backup"
  sleep 1
done
(cd "$copy" && pg_dumpall -h /proc/self/cwd -p {{sh cfg.port}} -U postgres >/dev/null)
remove_copy

restic tag --quiet --retry-lock 10m --set postgresql,verified "$snapshot"
forget --tag verified --prune --keep-last {{sh cfg.backup.keep_last}} --keep-daily {{sh cfg.backup.keep_daily}} \
  --keep-weekly {{sh cfg.backup.keep_weekly}} --keep-monthly {{sh cfg.backup.keep_monthly}}
echo "the backup of $started_at is stored, and has passed its restore test"
