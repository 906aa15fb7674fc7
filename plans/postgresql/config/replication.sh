# The functions with which the hooks follow a leader and promote a follower.
#
# A synchronous commit is on the leader and on W followers. If at most W members do not respond,
# one of the others therefore has every such commit. A follower is promoted only after these others
# have stopped receiving from the former leader, and it has caught up with all of them.
config={{sh pkg.svc_config_path}}
var={{sh pkg.svc_var_path}}
me={{sh sys.member_id}}
read_role() {
  role=$(cat "$config/role")
  leader=$(grep -E '^(host|port)=' "$config/leader.conf" | paste -sd ' ')
}
read_role
export PGSERVICEFILE="$config/leader.conf" PGDATABASE=postgres PGCONNECT_TIMEOUT=2
cd {{sh pkg.svc_data_path}}/pgdata

sql() { psql -XAtq -v ON_ERROR_STOP=1 -h /proc/self/cwd -p {{sh cfg.port}} -U postgres "$@"; }
is_true() { [ "$(sql -c "SELECT $1")" = t ]; }
is_up() { pg_isready -q -h /proc/self/cwd -p {{sh cfg.port}} -U postgres; }
ask() { psql -XAtw -F ' ' "service=leader target_session_attrs=any $1" -c "$2" 2>/dev/null; }

# Repeat a command for up to $1 seconds, until it succeeds.
retry() {
  deadline=$(($(date +%s) + $1))
  shift
  until "$@"; do
    [ "$(date +%s)" -lt "$deadline" ] || return 1
    sleep 0.2
  done
}

# Print W, which is 0 for asynchronous replication.
count_confirmations() {
  postgres -C synchronous_standby_names -D . -c config_file="$config/postgresql.conf" |
    sed -E 's/^ *$/0/; t; s/^ *(any|first)? *([0-9]+) *\(.*/\2/I; t; s/.*/1/'
}

# Replace the parameters that depend on the role. A new primary_conninfo ends the current stream.
set_parameters() {
  printf '%s\n' "$@" >"$var/role.conf.$$"
  mv "$var/role.conf.$$" "$var/role.conf"
  is_true "pg_reload_conf()"
}

replicate_from() {
  set_parameters "primary_conninfo = '${1:+service=leader $1}'" "wal_retrieve_retry_interval = 1s" "${2:-}"
}

# An idle sender is asked for a message after half of wal_receiver_timeout.
receiver="SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND (
  last_msg_receipt_time > now() - nullif(current_setting('wal_receiver_timeout'), '0')::interval) IS NOT FALSE"
sender="format('host=%s port=%s', sender_host, sender_port)"
is_receiving() { is_true "EXISTS ($receiver AND $sender = '$leader')"; }
has_no_other_sender() { is_true "NOT EXISTS ($receiver AND $sender <> '$leader')"; }
has_replayed_all() { is_true "'RecoveryRetrieveRetryInterval' IN (SELECT wait_event FROM pg_stat_activity)"; }
has_switched() { is_true "current_setting('stead.follows', true) = '$me $leader'"; }
ask_leader() { ask "$leader target_session_attrs=primary replication=yes" "$1"; }
is_leader_promoted() { ask_leader IDENTIFY_SYSTEM >/dev/null; }

# Connect to the leader, if its history contains this server's position. A server that has diverged
# would stream briefly on each attempt, and confirm commits that it does not have.
follow_leader() {
  has_switched || return 1
  ! grep -q service=leader "$var/role.conf" || return 0
  # The arguments become this server's system ID and timeline, and the leader's with its location.
  set -- $(sql -F ' ' -d replication=yes -c IDENTIFY_SYSTEM | cut -d ' ' -f 1,2) $(ask_leader IDENTIFY_SYSTEM)
  [ $# = 5 ] && [ "$1" = "$3" ] || return 1
  end=$5
  [ "$2" = "$4" ] || end=$(ask_leader "TIMELINE_HISTORY $4" | sed '1s/^[^ ]* //' | grep "^$2[[:space:]]" | cut -f 2)
  rm -f "$var/founder"
  is_true "pg_last_wal_replay_lsn() <= '${end:-0/0}'" && replicate_from "$leader" "stead.follows = '$me $leader'"
}
is_following() { follow_leader && is_receiving; }

# Stop receiving from the former leader. stead.follows then tells the new one that this is done.
switch_to_leader() {
  ! has_switched || return 0
  # A leader that steps down accepts writes until its server stops. Keep replicating them, but not
  # for long, because the connection to a lost host also stays open.
  retry 10 has_no_other_sender || true
  replicate_from ""
  retry 10 report_switch || true # The health check tries again.
}
report_switch() {
  has_switched && return
  is_true "current_setting('primary_conninfo') = ''" && has_replayed_all &&
    replicate_from "" "stead.follows = '$me $leader'"
}

# WAL locations of different leaders are not comparable, so each leader first records its term in
# a comment. A server's position is the last term that it has replayed, and then the location.
term="coalesce(substring(shobj_description(to_regrole('replication'), 'pg_authid') FROM '^term (\d+)$')::bigint, 0)"
position="$term * 1e20 + (pg_last_wal_replay_lsn() - '0/0')"

record_term() {
  sql <<SQL
SET synchronous_commit = local;
SET default_transaction_read_only = off;
SELECT format('COMMENT ON ROLE replication IS ''term %s''', greatest($term + 1, ${LEADER_TERM:-0}))
  WHERE to_regrole('replication') IS NOT NULL \gexec
SQL
}

# A member that has left the group may have confirmed commits. It stays in ../replicas until this
# server has everything that the leader has written.
list_members() { grep . "$config/members" | cut -d ' ' -f 1 | sort; }
list_replicas() { { list_members; cat ../replicas 2>/dev/null; } | sort -u; }
save_replicas() { "$1" >../replicas.$$ && sync ../replicas.$$ && mv ../replicas.$$ ../replicas; }
has_only_copy() { [ -e "$var/founder" ] && [ "${GROUP_FOUNDER:-}" = yes ]; }
was_replicated() { ! has_only_copy && { [ -e ../replicas ] || [ ! -e "$var/standalone" ]; }; }

update_replicas() {
  [ -n "$(list_members)" ] && [ "$(list_members)" != "$(cat ../replicas 2>/dev/null)" ] || return 0
  save_replicas list_replicas
  written=$(ask "" "SELECT pg_current_wal_flush_lsn()") || return 0
  if retry 1 is_true "NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= '$written'"; then
    save_replicas list_members
  fi
}

# Collect the positions of the other members, and fail if more than $1 of them are missing.
collect_positions() {
  positions=$(grep -v "^$me" "$config/members" | while read -r id host port; do
    [ -n "$id" ] || continue
    ask "host=$host port=$port" "SELECT $position, 'host=$host port=$port'
      WHERE pg_is_in_recovery() AND current_setting('stead.follows', true) = '$id $leader'" &
  done | sort -n)
  missing=$(($(list_replicas | grep -cv "$me") - $(echo "$positions" | grep -c host=)))
  [ "$missing" -le "$1" ] || ! was_replicated || [ -e "$var/accept-data-loss" ]
}

catch_up() {
  # Wait briefly for all members, because one that is left out may be ahead and then cannot follow.
  if ! retry 4 collect_positions 0 && ! retry 10 collect_positions "$1"; then
    echo "error: this server is not promoted, because $missing members that may have confirmed commits did not respond"
    echo "  next: start them, and revert any new replication_password. If their data is permanently lost, run: touch $var/accept-data-loss"
    return 1
  fi
  set -- $(echo "$positions" | tail -n 1)
  [ $# != 0 ] && ! is_true "$position >= $1" || return 0
  replicate_from "$2 $3 target_session_attrs=any"
  retry 15 is_true "$position >= $1" && return
  echo "error: this server is not promoted, because it could not catch up with the one at $2 $3"
  echo "  next: wait until another member is elected"
  # A starting service keeps its lease, so stop the server. The init hook reads this file.
  echo "${LEADER_TERM:-0}" >"$var/declined-term"
  pg_ctl stop -s -W -D .
  return 1
}

promote() {
  confirmations=$(count_confirmations)
  if [ "$confirmations" != 0 ]; then
    catch_up "$confirmations" || return
    # No commit may precede the record of the term.
    replicate_from "" "default_transaction_read_only = on"
  fi
  [ "$(cat "$config/role")" = leader ] && touch "$var/promoting" && is_true "pg_promote(true, 50)"
}
