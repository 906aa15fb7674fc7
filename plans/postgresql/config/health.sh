# A follower must receive from its leader, and a leader must have been promoted. While there is no
# leader, every running server is healthy, so that it can be elected.
. {{sh pkg.svc_config_path}}/replication.sh
fail() { echo "$1"; exit 2; }

is_up || fail "the server does not accept connections"
[ -n "$leader" ] || exit 0
if [ "$role" = leader ] && [ ! -e "$var/leads" ]; then
  ! flock -n "$var/role.lock" true || fail "this leader was not promoted; see the log of the reconfigure hook"
elif is_receiving || is_true "NOT pg_is_in_recovery() AND EXISTS (SELECT FROM pg_stat_replication)"; then
  rm -f "$var/accept-data-loss"
  update_replicas
elif [ "$role" = follower ]; then
  # The promotion may have taken longer than the reconfigure hook waits.
  (flock -n 9 && read_role && [ "$role" = follower ] && report_switch && follow_leader) 9>"$var/role.lock"
  # Nothing can be received until the leader is promoted.
  [ "$(ask "" "SELECT pg_is_in_recovery()")" = t ] || fail "this follower is not receiving from the leader"
fi
