# The functions with which the leader chooses its synchronous standbys (see quorum.sh), and limits
# their slots. The claim is part of the leader's note, which the supervisor has the electors record:
#
#   leader       The author.
#   members      The MEMBERS of the claim.
#   copies       The COPIES of the claim.
#   successors   The members to which the supervisor may hand over.
#   floor        With asynchronous replication, the position that a successor must have reached.

is_of_this_term() { [ -e "$1" ] && read -r token <"$1" && [ "$token" = "$LEADER_TERM" ]; }
is_note_recorded() {
  is_of_this_term "$var/leader-note" || return 1
  ! is_of_this_term "$var/leader-note.new" || [ "$(cat "$var/leader-note.new")" = "$(cat "$var/leader-note")" ]
}

# Read the recorded note. A requested one may be recorded at any time, so it is awaited first.
read_note() {
  note= noted_leader= noted_members= noted_copies= noted_successors= noted_floor=
  [ -n "${LEADER_TERM:-}" ] || [ -z "${GROUP_FOUNDER:-}" ] || return 1 # The lease has just ended.
  [ -n "${GROUP_KEEPS_NOTE:-}" ] || return 0
  retry 5 is_note_recorded || return
  note=$(sed 1d "$var/leader-note")
  while IFS== read -r key value; do
    case $key in
      leader) noted_leader=$value ;;
      members) noted_members=$value ;;
      copies) noted_copies=$value ;;
      successors) noted_successors=$value ;;
      floor) noted_floor=$value ;;
    esac
  done <<END
$note
END
}

# Print a note with the claim of $1 copies on $2, the successors $3 and the floor $4.
format_note() { printf '%s\n' "leader=$me" "members=$2" "copies=$1" "successors=$3" "floor=$4"; }

record_note() {
  [ -n "${GROUP_KEEPS_NOTE:-}" ] || return 0
  printf '%s\n' "$LEADER_TERM" "$1" >"$var/leader-note.$$" &&
    mv "$var/leader-note.$$" "$var/leader-note.new" && read_note
}

# Take the first two steps towards $1 copies on this server and the standbys $2.
use_standbys() {
  if [ -n "$note" ]; then
    weaker=$(weaken_claim "$noted_copies" "$noted_members" "$1" "$me $2")
    if [ "$weaker" != "$noted_copies $noted_members" ]; then
      remaining=$(unite "$me" "$(intersect "$noted_successors" "$2")")
      record_note "$(format_note "${weaker%% *}" "${weaker#* }" "$remaining" "$noted_floor")" || return
    fi
  fi
  names=$(format_standbys "$1" "$2")
  # Without names, the configured value applies.
  configure standbys "${names:+synchronous_standby_names = '$names'}"
}

# Succeed once enough of the standbys have all that was committed before `names` was in force.
# The checkpointer tells the sessions to wait, so it must have reloaded too.
await_standbys() {
  [ "$1" != 1 ] || return 0
  retry 1 is_true "current_setting('synchronous_standby_names') = '$names' AND EXISTS (SELECT FROM pg_stat_activity
    WHERE backend_type = 'checkpointer' AND wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay'))" || return
  written=$(sql -c "SELECT pg_current_wal_flush_lsn()") || return
  retry 1 is_true "count(DISTINCT application_name) >= $1 - 1 FROM pg_stat_replication
    WHERE application_name LIKE 'stead\_m\_%' AND strpos('$names', application_name) > 0 AND flush_lsn >= '$written'"
}

# Print those of the members $1 that report the condition $2 (see report_conditions).
select_members() {
  list_peers all | while read -r id address; do
    contains "$1" "$id" || continue
    ask "$address" "SELECT '$id' WHERE strpos(current_setting('stead.conditions', true), '$2') > 0" &
  done | cat
}

# Print the members that stream, unless their hosts say that they do not serve.
list_streaming() {
  streaming=$(sql -c "SELECT substring(application_name FROM '^stead_m_(.*)') FROM pg_stat_replication
    WHERE state = 'streaming'") || return
  available="$(cat "$config/serving") $(sed -n 's/ .* gone$//p' "$config/members")"
  unite "$(intersect "$streaming" "$available")"
}

# Succeed if a standby with every commit cannot connect to this server, and no other host does.
is_cut_off() {
  [ "$noted_copies" != 1 ] && [ -n "$(select_members "$noted_members" cannot-connect)" ] &&
    is_true "NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'
      AND NOT client_addr <<= ANY (ARRAY['127.0.0.0/8', '::1', '$own_address']::inet[])
      AND state_change > now() - interval '8s')"
}

# Adapt the standbys to the members that stream. Exit with `cut_off` if another member should lead.
cut_off=9
update_standbys() {
  # ALTER SYSTEM would override the standbys, and make the claim false.
  if grep -qis '^ *synchronous_standby_names' postgresql.auto.conf; then
    sql -o /dev/null -c "ALTER SYSTEM RESET synchronous_standby_names" -c "SELECT pg_reload_conf()" || return 1
  fi
  read_note && streaming=$(list_streaming) || return 1
  if [ -z "$streaming" ] && grep -qs . "$var/standbys.conf"; then
    is_older "$var/leads" 5 || return 0 # The standbys of a new leader need a moment to connect.
    ! is_cut_off || return "$cut_off"
  fi
  choice=$(choose_standbys "$mode" "$confirmations" "$streaming" "$(subtract "$(list_members)" "$me")")
  set -- $choice
  copies=$1
  shift
  use_standbys "$copies" "$*" || return 1
  # A limit is only lowered if this server restarts as the leader, so it must not hand over.
  successors=$(subtract "$streaming" "$(select_members "$streaming" keeps-limits)")
  floor=
  if [ "$mode" = asynchronous ]; then
    floor=$(sql -c "SELECT $term * 1e20 + div(pg_current_wal_lsn() - '0/0', 1048576) * 1048576") || return 1
  fi
  wanted=$(format_note "$copies" "$(unite "$me" "$@")" "$(unite "$me" "$successors")" "$floor")
  [ "$wanted" = "$note" ] || { await_standbys "$copies" && record_note "$wanted"; } || return 1
}

# Bound the WAL that slots retain. Drop the unused slots that have exceeded the bound, that hold
# back vacuuming, or whose members have left. A standby creates its slot again.
update_slots() {
  wal_mb=$(sql -c "SELECT div(sum(size), 1048576) FROM pg_ls_waldir()") || return
  size_mb=$(($(stat -f -c '%b * %S' pg_wal/) / 1048576))
  free_mb=$(($(stat -f -c '%a * %S' pg_wal/) / 1048576))
  configure slots "max_slot_wal_keep_size = $(bound_slots "$size_mb" $((free_mb + wal_mb)))MB"
  sql -o /dev/null -c "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE slot_name LIKE 'stead\_m\_%' AND NOT active AND (wal_status = 'lost' OR xmin IS NOT NULL
      OR strpos('$(list_members)', substr(slot_name, 9)) = 0)"
}
