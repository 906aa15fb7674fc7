# A follower must receive from its leader, and a leader must have been promoted. While there is no
# leader, every running server is healthy, so that it can be elected.
. {{sh pkg.svc_config_path}}/replication.sh
fail() { echo "$1"; exit 2; }
followers="SELECT FROM pg_stat_replication WHERE application_name NOT LIKE 'stead-archiver-%'"

# A write to a volume that hangs cannot be interrupted, so it runs in the background, and holds a
# lock until it is on disk. It has 30 seconds, which is enough for a disk that is only busy.
check_volume() {
  if flock -n 8; then
    (echo 1<>STEAD_WRITE_CHECK && sync --data STEAD_WRITE_CHECK) >/dev/null 2>&1 &
  elif is_older STEAD_WRITE_CHECK 30; then
    fail "this leader cannot write to $PWD; check its volume"
  fi
} 8<PG_VERSION

# The followers restart 15 seconds apart, in the order of their IDs.
is_turn_to_lower_limits() {
  [ "$var/limits-outdated" -nt "$var/primary-limits" ] || touch "$var/limits-outdated"
  is_older "$var/limits-outdated" $((15 * $(list_members | sed "/^$me$/q" | wc -l)))
}

[ "$role" != leader ] || check_volume
is_up || fail "the server does not accept connections"
if [ -e standby.signal ] && has_leader_changed_limits; then
  if is_true "pg_is_wal_replay_paused()"; then
    pg_ctl stop -s -W -D .
    fail "this follower restarts, because the leader has higher limits such as max_connections"
  elif [ "$role" = follower ] && [ -s "$var/limits.conf" ] && is_turn_to_lower_limits; then
    pg_ctl stop -s -W -D .
    fail "this follower restarts, because the leader has lowered limits such as max_connections"
  fi
fi
if [ "$role" = leader ] && [ -e "$var/leads" ]; then
  (flock -n 9 && { update_slots; update_standbys; }) 9>"$var/role.lock"
  [ $? != "$cut_off" ] || fail "neither its followers nor other hosts can connect to this leader at $leader; check the firewalls"
elif [ "$role" = follower ] && [ -n "$leader" ]; then
  report_conditions
  # The leader may have begun to name its standbys, or to bound its slots.
  ! is_provisional || (flock -n 9 && read_role && has_switched && stream_from_leader) 9>"$var/role.lock"
fi
if [ -z "$leader" ]; then
  :
elif [ "$role" = leader ] && [ ! -e "$var/leads" ]; then
  ! flock -n "$var/role.lock" true ||
    fail "$(cat "$var/not-promoted" 2>/dev/null || echo "this leader was not promoted; see the log of the reconfigure hook")"
elif is_receiving || is_true "NOT pg_is_in_recovery() AND EXISTS ($followers)"; then
  rm -f "$var/accept-data-loss"
  update_replicas
elif [ "$role" = leader ] && [ -e ../replicas ] && [ "$mode" != strict ]; then
  update_replicas # The last follower may have left.
elif [ "$role" = follower ]; then
  # The promotion may have taken longer than the reconfigure hook waits.
  (flock -n 9 && read_role && [ "$role" = follower ] && report_switch && follow_leader && stream_from_leader) 9>"$var/role.lock"
  # Nothing can be received until the leader is promoted.
  if [ "$(ask "" "SELECT pg_is_in_recovery()")" != t ] && ! is_receiving; then
    reason=$(exec 9>"$var/role.lock" && flock -n 9 && read_role && [ "$role" = follower ] && repair_follower)
    fail "${reason:-this follower is not receiving from the leader}"
  fi
fi

waiting="SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '10s'"
if [ "$role" = leader ] && is_true "EXISTS ($waiting)"; then
  echo "STEAD_WARNING=commits are waiting for a synchronous follower; start or add one, check that it can reach $leader, or unset settings.synchronous_standby_names"
  exit 0
fi

# The followers of a new leader need a moment to connect.
if [ "$role" = leader ] && [ -n "$(list_peers running)" ] && [ -e "$var/leads" ] && is_older "$var/leads" 30 &&
  is_true "NOT EXISTS ($followers)"; then
  echo "STEAD_WARNING=no follower replicates from this leader; check that the followers run, and that they and the clients can reach $leader"
  exit 0
fi

# The init hook has kept a limit that the configuration has lowered.
if [ "$role" = leader ] && [ -s "$var/limits.conf" ]; then
  echo "STEAD_WARNING=the server still runs with $(paste -sd , "$var/limits.conf"), because it has taken over with that limit; restart the service on this host"
  exit 0
fi

# ALTER SYSTEM takes precedence. The plan's defaults are nobody's choice, and Stead's log archiver
# sets wal_keep_size in that way.
if grep -qsv '^#' postgresql.auto.conf; then
  overridden=$(sql -c "SELECT string_agg(DISTINCT own.name, ', ') FROM pg_file_settings own, pg_file_settings altered
    WHERE own.sourcefile LIKE '%/postgresql.conf' AND altered.sourcefile LIKE '%/postgresql.auto.conf'
    AND lower(own.name) = lower(altered.name) AND own.setting <> altered.setting AND own.name <> 'wal_keep_size'
    AND (own.name, own.setting) NOT IN (('shared_buffers', '128MB'), ('max_connections', '100'))")
  [ -z "$overridden" ] ||
    echo "STEAD_WARNING=ALTER SYSTEM overrides the configured $overridden; run ALTER SYSTEM RESET for it on this host, and restart the service"
fi

{{#each cfg.accounts}}
{{#if (lookup this "database")}}
owner=$(sql -c "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = '"{{sh database}}"'")
[ -z "$owner" ] || [ "$owner" = {{sh @key}} ] ||
  echo "STEAD_WARNING=the account "{{sh @key}}" did not get the database "{{sh database}}", which belongs to $owner; choose another name, or change its owner"
{{/if}}
{{/each}}
{{#if cfg.backup.repository}}
[ -e {{sh pkg.svc_path}}/hooks/process-backup ] || echo "STEAD_WARNING=backup.repository is set, but this package has no backup job; use plans/postgresql"
{{/if}}
# The warning about data without acknowledged commits lasts only a day.
if [ -z "$(list_needed_copies)" ]; then
  [ -e "$PWD.diverged" ] && ! is_older "$PWD.diverged" 86400 || exit 0
fi
echo "STEAD_WARNING=rejoined with a copy of the leader's data; review and delete the diverged data in $PWD.diverged*"
