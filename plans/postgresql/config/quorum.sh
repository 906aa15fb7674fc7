# The decisions about synchronous replication. These functions use only their arguments.
#
# The leader records a *claim* with the electors: every acknowledged commit is on at least COPIES of
# these MEMBERS. The claim must be true at every moment, because the leader can be lost at any. So
# the standbys change in four steps, each of which can be repeated:
#
#   1. Record a weaker claim, which is true for the old standbys and for the new ones.
#   2. Make the server wait for the new standbys.
#   3. Wait until they have the earlier commits too.
#   4. Record the new claim.
#
# A list is one argument, with member IDs that are separated by white space.

count() { echo $#; }
contains() {
  for candidate in $1; do
    [ "$candidate" != "$2" ] || return 0
  done
  return 1
}
unite() { echo $(printf '%s\n' $* | LC_ALL=C sort -u); }
intersect() { echo $(for item in $1; do ! contains "$2" "$item" || echo "$item"; done); }
subtract() { echo $(for item in $1; do contains "$2" "$item" || echo "$item"; done); }

# Print the mode that the configured synchronous_standby_names selects, and the number of standbys
# that confirm a commit. There is no argument if it is not configured.
#   adaptive       The leader continues without standbys if it has none.
#   strict         Commits wait until there are enough standbys.
#   asynchronous   No member confirms commits. The setting may name standbys outside the group.
choose_mode() {
  [ $# != 0 ] || { echo adaptive 1; return; }
  echo "$1" | sed -E '
    s/^ *(\*|walreceiver) *$/strict 1/I; t
    s/^ *(any|first)? *([1-9][0-9]*) *\( *(\*|walreceiver) *\) *$/strict \2/I; t
    s/.*/asynchronous 0/'
}

# Print the COPIES and the standbys for the mode $1 with $2 confirmations, if the members $3 can
# confirm commits now, and $4 are all other members.
choose_standbys() {
  if [ "$(count $3)" -ge "$2" ]; then
    echo $(($2 + 1)) $3
  elif [ "$1" = strict ] && [ -n "$4" ]; then
    echo $(($2 + 1)) $4
  else
    echo 1
  fi
}

# Print the COPIES and MEMBERS of a claim that follows from $1 copies on $2, and from $3 on $4.
weaken_claim() { echo $(($1 < $3 ? $1 : $3)) "$(unite $2 $4)"; }

# Succeed if one of the members $3 has every commit, given the claim of $1 copies on $2.
has_every_commit() { [ "$(count $(subtract "$2" "$3"))" -lt "$1" ]; }

name_standby() { echo "stead_m_$1"; }

# Print the synchronous_standby_names with which the standbys $2 make $1 copies.
format_standbys() {
  [ "$1" != 1 ] || return 0
  names=$(for item in $2; do name_standby "$item"; done | paste -sd ,)
  echo "ANY $(($1 - 1)) ($names)"
}

# Print the MiB of WAL that slots may retain on a disk of $1 MiB, of which $2 are free or hold WAL.
# That is half of this space, and at most a quarter of the disk, in steps that rarely change.
bound_slots() {
  step=$(($1 / 32 + 1))
  steps=$(($2 / 2 / step))
  echo $((step * (steps < 8 ? steps : 8)))
}
