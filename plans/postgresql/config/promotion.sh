# The functions with which an elected follower becomes the leader.
#
# It is promoted only with evidence that it has every acknowledged commit. That is one of these:
#
# - Enough members of the last leader's claim (see quorum.sh) have stopped receiving from that
#   leader, and this server has caught up with all of them.
# - It has received the shutdown checkpoint of a leader that has handed over.
#
# Without evidence, it needs an operator's confirmation, and first replays the archived log. An
# asynchronous group may also do without a leader that has failed, if this server has reached the floor.

# Collect the positions of the peers that $1 selects, and fail unless all of them respond.
collect_positions() {
  positions=$(list_peers "$1" | while read -r id address; do
    ask "$address" "SELECT $position, '$address', '$id', current_setting('stead.member_ids', true)
      FROM pg_control_system() WHERE system_identifier = $system
      AND pg_is_in_recovery() AND current_setting('stead.follows', true) = '$id $leader'" &
  done | sort -n)
  responses=$(echo "$positions" | grep -c host=)
  [ "$responses" = "$(list_peers "$1" | wc -l)" ]
}

# Read the claim. Without a note, any former member may have the only copy, unless commits always wait.
read_claim() {
  read_note || return
  claimed_copies=$noted_copies claimed_members=$noted_members
  [ -z "$note" ] || return 0
  claimed_copies=1 claimed_members=$(list_replicas)
  [ "$mode" != strict ] || claimed_copies=$((confirmations + 1))
}
list_found() { list_own_ids; echo "$positions" | cut -d ' ' -f 4-; }
has_enough_positions() { has_every_commit "$claimed_copies" "$claimed_members" "$(list_found)" || ! was_replicated; }
collect_enough_positions() { collect_positions all; has_enough_positions; }

# Print the position and address of the running peer that has received the most, if that is more
# than this server has. The peer need not have replayed it, which a long query can delay.
received="$term * 1e20 + (greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0')"
find_peer_ahead() {
  own=$(sql -c "SELECT $received")
  list_peers running | while read -r _ address; do
    ask "$address" "SELECT $received, '$address' FROM pg_control_system()
      WHERE system_identifier = $system AND pg_is_in_recovery() AND $received > $own" &
  done | sort -n | tail -n 1
}

# Replicate from the peer at $3 $4 until the expression $1 has reached $2, or else decline to lead.
fetch_from_peer() {
  [ $# != 1 ] && ! is_true "$1 >= $2" || return 0
  replicate_from "$3 $4 target_session_attrs=any"
  retry 15 is_true "$1 >= $2" && return
  decline "it could not catch up with the one at $3 $4" "wait until another member is elected"
}

# Refuse to lead for the reason $1, with the advice $2.
decline() {
  echo "error: this server is not promoted, because $1"
  echo "  next: $2"
  # A starting service keeps its lease, so stop the server. The init hook reads this file.
  echo "${LEADER_TERM:-0}" >"$var/declined-term"
  pg_ctl stop -s -W -D .
  return 1
}

# Succeed if the last record received is a shutdown checkpoint of the term that was handed over.
# That record has 120 bytes, and a page header of up to 40 can lie within or before it.
has_shutdown_checkpoint() {
  set -- $(sql -F ' ' -d replication=database -c IDENTIFY_SYSTEM -c "SELECT lsn - 160, lsn
    FROM greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) lsn WHERE $term >= $GROUP_HANDOVER_TERM")
  [ $# = 6 ] || return 1
  LC_ALL=C pg_waldump --path=pg_wal --timeline="$2" --start="$5" --end="$6" 2>/dev/null |
    tail -n 1 | grep -q CHECKPOINT_SHUTDOWN
}

# A member that the leader has let go may have the checkpoint of an earlier shutdown.
has_complete_handover() {
  [ -n "${GROUP_HANDOVER_TERM:-}" ] && contains "$claimed_members" "$me" && retry 3 has_shutdown_checkpoint
}

# A host that is up can start its server again, which then has its commits.
is_former_leader_present() { grep -q "^$noted_leader .* present$" "$config/members"; }

await_members() {
  if is_former_leader_present; then
    retry 20 collect_enough_positions
  else
    is_synchronous && ! is_loss_confirmed && retry 10 collect_enough_positions
  fi
}

# Catch up with the other members, and succeed if this server then has every acknowledged commit.
# Exit with 2 if it has declined to lead.
catch_up() {
  # Wait briefly for all that run, because one that is left out may be ahead and then cannot follow.
  retry 4 collect_positions running || true
  has_evidence=true
  if ! has_enough_positions; then
    fetch_from_peer "$received" $(find_peer_ahead) || return 2
    ! has_complete_handover || return 0
    await_members || has_evidence=false
  fi
  fetch_from_peer "$position" $(echo "$positions" | tail -n 1) || return 2
  $has_evidence
}

is_archive_fetched() { [ -e "$var/archived-wal/DONE" ] || [ -e "$var/archived-wal/FAILED" ]; }

# An archived segment replaces the server's own, so it must not be the shorter one.
is_archive_ahead() {
  set -- $(sql -F ' ' -d replication=database -c IDENTIFY_SYSTEM -c "SELECT pg_last_wal_replay_lsn()")
  [ $# = 5 ] || return 1
  [ -e "$var/archived-wal/$(printf %08X $(($2 + 1))).history" ] ||
    pg_waldump --path="$var/archived-wal" --timeline="$2" --start="$5" --limit=1 >/dev/null 2>&1
}

# Replay the archived log, if the group has one. Its host fetches it on request.
replay_archive() {
  [ -e "$var/is-archived" ] || return 0
  [ -e "$var/archived-wal/DONE" ] || { rm -f "$var/archived-wal/FAILED"; touch "$var/wants-archive"; }
  retry 30 is_archive_fetched && [ -e "$var/archived-wal/DONE" ] || return 1
  is_archive_ahead || return 0
  replicate_from "" "restore_command = 'cp \"$var/archived-wal/%f\" \"%p\" 2>/dev/null'"
  sleep 2 # The server looks for more WAL once a second.
  retry 3600 has_replayed_all
}

# `stead lease recover` has given up on some members since this server last had a leader.
is_recovering() { [ -n "${GROUP_RECOVERY_TERM:-}" ] && is_true "$term < $GROUP_RECOVERY_TERM"; }
is_loss_confirmed() { [ -e "$var/accept-data-loss" ] || is_recovering; }
has_floor() { ! is_synchronous && [ -n "$noted_floor" ]; }
has_reached_floor() { has_floor && is_true "$received >= $noted_floor"; }

# Fail for the reason $1, with the advice $2. The health check repeats both.
withhold_promotion() {
  printf '%s\n' "error: this server is not promoted, because $1" "  next: $2"
  echo "this leader was not promoted, because $1; $2" >"$var/not-promoted"
  return 1
}

# Succeed if this server may lead although it may lack acknowledged commits.
permit_loss() {
  override="touch $var/accept-data-loss"
  if [ -e "$var/accept-data-loss" ]; then
    replay_archive || echo "warning: the archived log was not replayed"
  elif is_recovering; then
    replay_archive && return
    cause=$(cat "$var/archived-wal/FAILED" 2>/dev/null || echo "wait until it is fetched")
    withhold_promotion "it has not replayed the archived log: $cause" "to do without its commits, run: $override"
  elif [ -n "${GROUP_HANDOVER_TERM:-}" ]; then
    decline "it may lack the last commits of the former leader, which has not failed" \
      "wait until that member is elected again, and start it if it is stopped. To give up those commits, run: $override"
  else
    has_reached_floor && return
    has_floor && replay_archive && has_reached_floor && return
    last_commit=$(sql -c "SELECT coalesce('has those until ' || date_trunc('second', pg_last_xact_replay_timestamp()), 'has received none since its start')")
    withhold_promotion "members that may have the only copy of a commit did not respond, and it $last_commit" \
      "start them, and revert any new replication_password. If they are lost, run stead lease recover $group, or here: $override"
  fi
}

# Begin the promotion. record_term waits for its end.
promote() {
  system=$(read_system_id .)
  rm -f "$var/not-promoted" "$var/lossy"
  switch_to_leader
  read_claim || withhold_promotion "the electors have not recorded its term" "run stead lease status" || return
  catch_up || { [ $? = 1 ] && permit_loss && touch "$var/lossy"; } || return
  # The members that have responded will follow this server.
  responders=$(intersect "$(echo "$positions" | cut -d ' ' -f 4)" "$(list_members)")
  set -- $(choose_standbys "$mode" "$confirmations" "$(unite "$responders")" "$(subtract "$(list_members)" "$me")")
  copies=$1
  shift
  use_standbys "$copies" "$*" || withhold_promotion "the electors have not recorded its standbys" "run stead lease status" || return
  [ -s "$var/slots.conf" ] || update_slots || return
  # No commit may precede the record of the term.
  replicate_from "" "default_transaction_read_only = on"
  [ "$(cat "$config/role")" = leader ] && touch "$var/promoting" && is_true "pg_promote(false)"
}

record_term() {
  is_lossy=false
  [ ! -e "$var/lossy" ] || is_lossy=true
  sql -v ticks=5000 <<SQL
SET statement_timeout = 0;
$await_promotion
SET synchronous_commit = local;
SET default_transaction_read_only = off;
SELECT 'CREATE ROLE replication' WHERE to_regrole('replication') IS NULL \gexec
SELECT format('COMMENT ON ROLE replication IS ''term %s''; ALTER ROLE replication SET stead.terms = %L;
    ALTER ROLE replication SET stead.lossy_term = %L',
    new_term, earlier[cardinality(earlier) - 97:] || $term || new_term,
    CASE WHEN $is_lossy THEN new_term ELSE coalesce($lossy_term, $term) END)
  FROM (SELECT greatest($term + 1, ${LEADER_TERM:-0}) AS new_term, array_remove($terms, $term) AS earlier) history \gexec
SQL
}
