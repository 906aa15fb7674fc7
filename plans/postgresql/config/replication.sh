# The functions with which the hooks follow a leader. This file also loads those for the leader.
config={{sh pkg.svc_config_path}}
var={{sh pkg.svc_var_path}}
me={{sh sys.member_id}}
group={{sh svc.service}}.{{sh svc.group}}
own_address={{sh sys.ip}}
. "$config/quorum.sh"
. "$config/standbys.sh"
choice=$(choose_mode{{#each cfg.settings}}{{#if (eq (toLowercase @key) "synchronous_standby_names")}} {{sh this}}{{/if}}{{/each}})
mode=${choice% *} confirmations=${choice#* }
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
# Send the SQL $2 to the member with the connection options $1, which can hang at any time.
ask() {
  timeout --foreground 5 psql -XAtwq -v ON_ERROR_STOP=1 -F ' ' "service=leader target_session_attrs=any $1" 2>/dev/null <<SQL
$2
SQL
}
is_older() { [ $(($(date +%s) - $(stat -c %Y "$1" 2>/dev/null || echo 0))) -ge "$2" ]; }
read_system_id() { LC_ALL=C pg_controldata "$1" | sed -n 's/^Database system identifier: *//p'; }

# Repeat a command for up to $1 seconds, until it succeeds. The first pauses are short, because
# clients wait during a handover.
retry() {
  deadline=$(($(date +%s) + $1)) attempts=0
  shift
  until "$@"; do
    [ "$(date +%s)" -lt "$deadline" ] || return 1
    if [ $((attempts += 1)) -le 30 ]; then sleep 0.02; else sleep 0.2; fi
  done
}

is_synchronous() { [ "$mode" != asynchronous ]; }

# Put the lines after $1 into the included file $1.conf, and reload it if that is a change.
configure() {
  file=$var/$1.conf
  shift
  [ "$(printf '%s\n' "$@")" != "$(cat "$file" 2>/dev/null)" ] || return 0
  printf '%s\n' "$@" >"$file.$$" && mv "$file.$$" "$file" || return
  read -r pid <postmaster.pid
  kill -HUP "$pid"
}

# A new primary_conninfo ends the current stream.
replicate_from() {
  configure role "primary_conninfo = '${1:+service=leader $1}'" "wal_retrieve_retry_interval = 1s" "${2:-}"
}

# An idle sender is asked for a message after half of wal_receiver_timeout.
receiver="SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND (
  last_msg_receipt_time > now() - nullif(current_setting('wal_receiver_timeout'), '0')::interval) IS NOT FALSE"
sender="format('host=%s port=%s', sender_host, sender_port)"
is_receiving() { is_true "EXISTS ($receiver AND $sender = '$leader')"; }
# The connection to a lost host stays open. Its stream counts as ended if the ring has given up on
# the host, and nothing has arrived for as long as switch_to_leader would wait.
has_no_other_sender() {
  is_true "NOT EXISTS ($receiver AND $sender <> '$leader' AND (
    last_msg_receipt_time > now() - interval '10s' OR strpos('$(cat "$config/members")', concat_ws(' ', '', sender_host, sender_port, 'gone')) = 0))"
}
has_no_active_sender() {
  is_true "NOT EXISTS ($receiver AND $sender <> '$leader' AND last_msg_receipt_time > now() - interval '3s')"
}
# A leader that hands over is silent while it writes its shutdown checkpoint, which it then sends.
is_sender_handing_over() {
  [ -n "${GROUP_HANDOVER_TERM:-}" ] && ! has_no_other_sender || return 1
  pg_isready -q -t 2 -d "$former user=replication" || [ $? = 1 ] # 1 means that it is shutting down.
}
has_sender_finished() { has_no_active_sender && ! is_sender_handing_over; }
replayed_all="'RecoveryRetrieveRetryInterval' IN (SELECT wait_event FROM pg_stat_activity)"
has_replayed_all() { is_true "$replayed_all"; }
describe_follower() {
  echo "stead.follows = '$me $leader'"
  echo "stead.member_ids = '$(list_own_ids | paste -sd ' ')'"
}
has_switched() { grep -qF "stead.follows = '$me $leader'" "$var/role.conf"; }
ask_leader() { ask "$leader target_session_attrs=primary replication=database" "$1"; }
is_leader_promoted() { ask_leader IDENTIFY_SYSTEM >/dev/null; }
# This query waits up to :ticks hundredths of a second for a promotion, and fails without one.
await_promotion="SELECT FROM generate_series(1, :ticks)
  WHERE CASE WHEN pg_is_in_recovery() THEN pg_sleep(0.01) IS NULL ELSE true END LIMIT 1 \gset"

# Succeed if the leader's history contains this server's position. Otherwise, set `mismatch`, unless
# a server did not respond:
#   foreign    The leader has another database.
#   newer      The leader lacks a whole term, in which commits may have been acknowledged.
#   diverged   The leader lacks this server's last changes.
compare_with_leader() {
  mismatch=
  set -- $(sql -F ' ' -d replication=database -c "SELECT $term, pg_last_wal_replay_lsn() - '0/0'" -c IDENTIFY_SYSTEM)
  [ $# = 6 ] || return 1
  my_term=$1 my_location=$2 my_system=$3 my_timeline=$4
  # A timeline number is reused if a leader is lost before it has a follower, but a term is not.
  response=$(ask "$leader replication=database" "\set ticks 100
    $await_promotion
    IDENTIFY_SYSTEM \gset
    SELECT :'systemid', :timeline, :'xlogpos', $term, $my_term <= $term AND
      ($my_term = ANY (terms) OR $my_term < terms[1] OR $term <> ALL (terms)) FROM (SELECT $terms AS terms) history;
    SELECT :timeline > 1 AS has_history \gset
    \if :has_history
      TIMELINE_HISTORY :timeline \gset
      SELECT :'content';
    \endif") || return 1
  read -r leader_system leader_timeline end leader_term has_my_term <<END
$response
END
  [ "$my_system" = "$leader_system" ] || { mismatch=foreign; return 1; }
  [ "$my_timeline" = "$leader_timeline" ] || end=$(echo "$response" | grep "^$my_timeline[[:space:]]" | cut -f 2)
  if [ -n "$end" ] && [ "$has_my_term" = t ]; then
    [ "$my_location" -gt $(((0x${end%/*} << 32) + 0x${end#*/})) ] || return 0
    mismatch=diverged
  elif [ "$my_term" -lt "$leader_term" ] && is_synchronous; then
    mismatch=diverged
  else
    mismatch=newer
  fi
  return 1
}

# Create this member's slot on the leader, if that bounds its slots and has one to spare. Set `slot`
# to its name, and `name` to the name under which this member confirms commits.
claim_slot() {
  own_name=$(name_standby "$me")
  has_slot="EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '$own_name')"
  response=$(ask_leader "SELECT count(pg_create_physical_replication_slot('$own_name', true))
    WHERE NOT $has_slot AND current_setting('max_slot_wal_keep_size') <> '-1'
    AND current_setting('max_replication_slots')::int > (SELECT count(*) FROM pg_replication_slots) \gset
    SELECT CASE WHEN current_setting('synchronous_standby_names') ~* 'walreceiver' THEN 'walreceiver' ELSE '$own_name' END,
      CASE WHEN $has_slot THEN '$own_name' END") || return
  read -r name slot <<END
$response
END
}

# The leader ends a stream after 10 silent seconds, and can then continue without this member.
stream_from_leader() {
  claim_slot && replicate_from "$leader application_name=$name options=-cwal_sender_timeout=10s" \
    "$(describe_follower; echo "primary_slot_name = '$slot'")"
}

is_provisional() { grep -qe application_name=walreceiver -e "primary_slot_name = ''" "$var/role.conf"; }

# Tell the leader what it cannot see (see select_members).
report_conditions() {
  conditions=
  [ ! -s "$var/limits.conf" ] || conditions=keeps-limits
  pg_isready -q -t 2 -d "$leader user=replication" || [ $? != 2 ] || conditions="$conditions cannot-connect"
  configure conditions "stead.conditions = '$conditions'"
}

# Connect to the leader, unless this server has diverged. It would then stream briefly on each
# attempt, and confirm commits that it does not have.
follow_leader() {
  has_switched || return 1
  ! grep -q service=leader "$var/role.conf" || return 0
  rm -rf "$var/founder" "$var/wants-archive" "$var/archived-wal"
  compare_with_leader && stream_from_leader
}
is_following() { follow_leader && is_receiving; }
or_mismatch() { "$@" || [ -n "${mismatch:-}" ]; }

has_leader_removed_wal() {
  [ "$(ask_leader "SELECT min(substr(name, 9)) > substr(pg_walfile_name('0/1'::pg_lsn + $my_location), 9)
    FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'")" = t ]
}

# Print the diverged data directories that may have the only copy of an acknowledged commit.
list_needed_copies() {
  for directory in "$PWD".diverged*; do
    [ ! -e "$directory" ] || [ -e "$directory/STEAD_DISPOSABLE" ] || echo "$directory"
  done
}

# A standby cannot run with less than its primary's value of these five parameters.
read_primary_limits() {
  LC_ALL=C pg_controldata . | sed -n 's/xact/transaction/; s/^\(max_[a-z_]*\) setting: */\1 /p'
}
raise_limits() {
  read_primary_limits | tee "$var/primary-limits" | while read -r name needed; do
    configured=$(postgres -C "$name" -D . -c config_file="$config/postgresql.conf") || continue
    [ "$configured" -ge "$needed" ] || echo "$name = $needed" >>"$var/limits.conf"
  done
}
has_leader_changed_limits() {
  [ -e "$var/primary-limits" ] && [ "$(read_primary_limits)" != "$(cat "$var/primary-limits")" ]
}
identify_lease() { echo "${LEADER_TERM:-none$$} $(cat /proc/sys/kernel/random/boot_id)"; }

# Print why this follower does not replicate. If a new copy of the leader's data would help, stop
# the server. The init hook makes the copy, because only that hook has no timeout.
repair_follower() {
  mismatch=
  if has_switched && has_replayed_all && compare_with_leader && has_leader_removed_wal; then
    mismatch=outdated
  fi
  by_hand="to replace its data with the leader's, stop the service, move $PWD away, and start it"
  case $mismatch in
    foreign) echo "this follower is not replicating, because the leader has another system identifier; $by_hand" ;;
    newer) echo "this follower is not replicating, because the leader lacks all changes of term $my_term; $by_hand" ;;
    diverged | outdated)
      if [ "$mismatch" = diverged ] && [ "$(list_needed_copies | wc -l)" -ge 3 ]; then
        echo "this follower has diverged again; it rejoins after you review and delete $PWD.diverged*"
        return 0
      fi
      is_disposable=$(is_synchronous && ask_leader "SELECT $lossy_term <= $my_term") || true
      rm -rf ../backup.tmp # Only a leader takes backups.
      size_kb=$(ask_leader "SELECT ($size_query)") || size_kb=$(du -sk . | cut -f 1)
      require_space "$size_kb" || return 0
      echo "$mismatch ${is_disposable:-f} $my_system $leader" >"$var/replace-data"
      echo "this follower's data is $mismatch, so it restarts to copy the leader's"
      pg_ctl stop -s -W -D .
      ;;
    *) echo "this follower is not replicating from the leader; see the service's log" ;;
  esac
}

# Fail unless a copy of $1 KiB fits beside the data, with a tenth and 256 MiB more for its WAL.
size_query="SELECT (sum(pg_database_size(oid)) / 1024)::bigint FROM pg_database"
require_space() {
  needed_mb=$(($1 * 11 / 10240 + 256))
  free_mb=$(($(stat -f -c '%a * %S' ..) / 1048576))
  [ "$free_mb" -lt "$needed_mb" ] || return 0
  echo "a copy of the data needs $needed_mb MiB, but ${PWD%/*} has only $free_mb MiB; free or add disk space"
  return 1
}

# Stop receiving from the former leader. stead.follows then tells the new one that this is done.
switch_to_leader() {
  ! has_switched || return 0
  # A leader that steps down accepts writes until its server stops. Keep replicating them, but not
  # for long, because it may never stop. Asynchronous commits may still be on their way.
  former=$(sed -n "s/^stead.follows = '$me \(.*\)'/\1/p" "$var/role.conf")
  retry 10 has_no_other_sender || is_synchronous || retry 25 has_sender_finished || true
  replicate_from "" "recovery_min_apply_delay = 0" # The new leader compares the replayed positions.
  retry 10 report_switch || true # The health check tries again.
}
report_switch() {
  has_switched && return
  is_true "current_setting('primary_conninfo') = '' AND $replayed_all" &&
    replicate_from "" "$(describe_follower)"
}

# WAL locations of different leaders are not comparable, so each leader first records its term in
# a comment. A server's position is the last term that it has replayed, and then the location.
term="coalesce(substring(shobj_description(to_regrole('replication'), 'pg_authid') FROM '^term (\d+)$')::bigint, 0)"
position="$term * 1e20 + (pg_last_wal_replay_lsn() - '0/0')"
# The last 100 terms in this server's history are stored as a setting of the same role.
terms="coalesce((SELECT substring(setting FROM '[{].*') FROM pg_roles, unnest(rolconfig) setting
  WHERE rolname = 'replication' AND setting LIKE 'stead.terms=%'), '{}')::bigint[]"
# So is the last term whose leader may have lacked acknowledged commits when it was promoted.
lossy_term="(SELECT split_part(setting, '=', 2)::bigint FROM pg_roles, unnest(rolconfig) setting
  WHERE rolname = 'replication' AND setting LIKE 'stead.lossy_term=%')"

# The file ../replicas lists the members that may have commits, in case the leader's note is lost.
# One that has left the group stays there until this server has everything that the leader has written.
list_members() { grep . "$config/members" | cut -d ' ' -f 1 | sort; }
list_replicas() { { list_members; cat ../replicas 2>/dev/null; } | sort -u; }
save_output() { "$2" >"$1.$$" && sync "$1.$$" && mv "$1.$$" "$1"; }
save_replicas() { save_output ../replicas "$1"; }
has_only_copy() { [ -e "$var/founder" ] && [ "${GROUP_FOUNDER:-}" = yes ]; }
was_replicated() { ! has_only_copy && { [ -e ../replicas ] || [ ! -e "$var/standalone" ]; }; }

# Data that moves to a new host, as on a volume, stands in for the last 16 members that had it. The
# exception is a member that is still present, because this data is then only a copy of its own.
list_own_ids() {
  present=$(sed -n 's/ .* present$//p' "$config/members")
  { grep -svxF -e "$me" -e "$present" ../member-ids || true; echo "$me"; } | tail -n 16
}
record_member_id() {
  [ "$(list_own_ids)" = "$(cat ../member-ids 2>/dev/null)" ] || save_output ../member-ids list_own_ids
}

update_replicas() {
  [ -n "$(list_members)" ] && [ "$(list_members)" != "$(cat ../replicas 2>/dev/null)" ] || return 0
  save_replicas list_replicas
  written=$(ask "" "SELECT pg_current_wal_flush_lsn()") || return 0
  if retry 1 is_true "NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= '$written'"; then
    save_replicas list_members
  fi
}

# Print the ID and address of the other members. `list_peers running` omits lost hosts and the
# former leader, whose stream has ended.
list_peers() {
  while read -r id host port presence; do
    [ -n "$id" ] && [ "$id" != "$me" ] || continue
    [ "$1" = all ] || { [ "$presence" != gone ] && [ "host=$host port=$port" != "${former:-}" ]; } || continue
    echo "$id host=$host port=$port"
  done <"$config/members"
}

. "$config/promotion.sh"
