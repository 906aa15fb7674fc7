# The bash side of a plan.sh build: the variables, helpers and callbacks that Habitat plans expect
# (docs/reference/plan.md).
#
# One bash process sources the plan and runs every callback, so variables persist between callbacks.
# Dependencies, downloads, unpacking and packaging are delegated to builder/steps/plan_sh_steps.py.
# A request is written to one file descriptor, and a one-line response is read from another: "ok",
# "source FILE" (shell assignments), "stop" or "no MESSAGE".

set -e -E
umask 022
shopt -u sourcepath 2>/dev/null || true

_stead_ask_fd=$1
_stead_answer_fd=$2
_stead_plan=$3
_stead_terminal=$4
_stead_phase=load
_artifact_ext=hart # expected by plans that compute their own version

# --- requests to the builder

_stead_ask() {
  local answer
  {
    printf '%s\n' "$#"
    printf '%s\0' "$@"
  } >&"$_stead_ask_fd"
  IFS= read -r -u "$_stead_answer_fd" answer || exit 1
  case "$answer" in
    ok) return 0 ;;
    "source "*) source "${answer#source }" ;;
    stop) exit 0 ;;
    *)
      echo "${answer#no }" >&2
      return 1
      ;;
  esac
}

_stead_scalars=(pkg_origin pkg_name pkg_version pkg_release pkg_description pkg_upstream_url pkg_maintainer pkg_source pkg_filename pkg_shasum
  pkg_dirname pkg_prefix pkg_scaffolding pkg_svc_run pkg_svc_user pkg_svc_group pkg_shutdown_signal pkg_shutdown_timeout_sec pkg_type
  CFLAGS CPPFLAGS CXXFLAGS LDFLAGS LD_RUN_PATH HAB_REFRESH_CHANNEL _stead_scaffolded)
_stead_arrays=(pkg_license pkg_deps pkg_build_deps pkg_bin_dirs pkg_lib_dirs pkg_include_dirs pkg_pconfig_dirs pkg_interpreters pkg_exposes)
_stead_maps=(pkg_exports pkg_binds pkg_binds_optional _stead_runtime _stead_pushed _stead_hab_env)

# Send a request with all plan variables, each encoded as kind, name, count and values.
_stead_tell() {
  local verb=$1 name key count out=()
  for name in "${!HAB_ENV_@}"; do _stead_hab_env[$name]=${!name}; done
  for name in "${_stead_scalars[@]}"; do
    if [[ -n "${!name+x}" ]]; then
      local -n _stead_it=$name
      out+=(scalar "$name" 1 "${_stead_it}")
      unset -n _stead_it
    fi
  done
  for name in "${_stead_arrays[@]}"; do
    local -n _stead_it=$name
    out+=(array "$name" "${#_stead_it[@]}" "${_stead_it[@]}")
    unset -n _stead_it
  done
  for name in "${_stead_maps[@]}"; do
    local -n _stead_it=$name
    count=$((${#_stead_it[@]} * 2))
    out+=(map "$name" "$count")
    for key in "${!_stead_it[@]}"; do out+=("$key" "${_stead_it[$key]}"); done
    unset -n _stead_it
  done
  for name in pkg_version do_check do_after_success do_after_failure; do
    if declare -F "$name" >/dev/null; then out+=(function "$name" 0); fi
  done
  _stead_ask "$verb" "${out[@]}"
}

# --- helpers for plans

exists() { command -v "$1" >/dev/null 2>&1; }
build_line() { printf '   %s: %s\n' "${pkg_name:-plan}" "$*"; }
warn() { printf '   %s: WARN %s\n' "${pkg_name:-plan}" "$*" >&2; }
debug() { if [[ -n "${DEBUG:-}" ]]; then printf 'DEBUG: %s\n' "$*" >&2; fi; }

exit_with() {
  printf '   %s: ERROR %s\n' "${pkg_name:-plan}" "$1" >&2
  exit "${2:-1}"
}

trim() {
  local text="$*"
  text="${text#"${text%%[![:space:]]*}"}"
  printf '%s' "${text%"${text##*[![:space:]]}"}"
}

join_by() {
  local separator=$1 out
  shift
  out=${1:-}
  if (($#)); then shift; fi
  local part
  for part in "$@"; do out+="$separator$part"; done
  printf '%s\n' "$out"
}

abspath() {
  if [[ -d "$1" ]]; then (cd "$1" && pwd); else printf '%s/%s\n' "$(cd "$(dirname "$1")" && pwd)" "$(basename "$1")"; fi
}

# Print the source around the call to attach. $1 is the number of context lines.
_stead_whereami() {
  local around=$1 number=0 mark text
  printf '\nFrom: %s @ line %s :\n\n' "$_stead_file" "$_stead_line"
  while IFS= read -r text || [[ -n "$text" ]]; do
    number=$((number + 1))
    if ((number < _stead_line - around || number > _stead_line + around)); then continue; fi
    mark='   '
    if ((number == _stead_line)); then mark=' =>'; fi
    printf '%s %3d: %s\n' "$mark" "$number" "$text"
  done <"$_stead_file"
  echo
}

_stead_attach_help() {
  cat <<'EOF'

  whereami [LINES]   the plan around this line; @ does the same
  vars               all variables
  exit, quit         continue with the build
  exit-program       end the build
  Everything else is run by bash, within the plan: variables, functions and set -x work as there.

EOF
}

# Pause a callback and run commands from the terminal.
attach() {
  local _stead_file=${BASH_SOURCE[1]} _stead_line=${BASH_LINENO[0]} _stead_caller=${FUNCNAME[1]} _stead_number=0 _stead_command _stead_words
  if [[ "$_stead_phase" == load ]]; then
    warn "attach only works inside callbacks such as do_build"
    return 0
  fi
  _stead_ask attach "$_stead_file" "$_stead_line"
  set +e
  {
    printf '\n### Attached to the build: help shows the commands\n'
    _stead_whereami 10
    while true; do
      _stead_number=$((_stead_number + 1))
      IFS= read -e -r -p "[$_stead_number] $pkg_name($_stead_caller)> " _stead_command || break
      if [[ -n "$_stead_command" ]]; then history -s -- "$_stead_command"; fi
      read -r -a _stead_words <<<"$_stead_command"
      case "${_stead_words[0]:-}" in
        exit | quit) break ;;
        exit-program | quit-program) exit 1 ;;
        whereami | @) _stead_whereami "${_stead_words[1]:-10}" ;;
        vars) (set -o posix && set) ;;
        help) if ((${#_stead_words[@]} == 1)); then _stead_attach_help; else eval "$_stead_command"; fi ;;
        *) eval "$_stead_command" ;;
      esac
    done
    printf '\n### The build continues\n\n'
  } <&"$_stead_terminal" >&"$_stead_terminal" 2>&1
  set -e
  _stead_ask detach
}

pkg_path_for() {
  local wanted=$1 path
  for path in "${pkg_build_deps_resolved[@]}" "${pkg_deps_resolved[@]}"; do
    if [[ "/${path#"$HAB_PKG_PATH/"}/" == *"/${wanted}/"* ]]; then
      printf '%s\n' "$path"
      return 0
    fi
  done
  path=${_stead_aliases[$wanted]:-${_stead_host[$wanted]:-}}
  if [[ -n "$path" ]]; then
    printf '%s\n' "$path"
    return 0
  fi
  warn "pkg_path_for: '$wanted' is in neither pkg_build_deps nor pkg_deps"
  return 1
}

# Many plans reach their dependencies through `hab pkg`. All of these are installed and on PATH.
hab() {
  if [[ $# -ge 3 && "$1" == pkg ]] && pkg_path_for "$3" &>/dev/null; then
    case "$2" in
      path) pkg_path_for "$3" ;;
      exec) "${@:4}" ;;
      binlink | install) build_line "$3 is already on PATH" ;;
      *) command hab "$@" ;;
    esac
    return
  fi
  command hab "$@"
}

# A studio runs as root and has the user hab. Packages record no owners, so builds need neither.
_stead_change_owner() {
  local word
  for word in "${@:2}"; do
    if [[ "$word" =~ ^(hab|root)?[:.]?(hab|root)?$ && "$word" == *[a-z]* ]]; then return 0; fi
    if [[ "$word" != -* ]]; then break; fi
  done
  command "$@"
}
chown() { _stead_change_owner chown "$@"; }
chgrp() { _stead_change_owner chgrp "$@"; }

pkg_interpreter_for() {
  local path interpreter
  path=$(pkg_path_for "$1") || return 1
  if [[ -n "${_stead_host[$1]:-}" ]] && type -P "$(basename "$2")"; then return 0; fi
  if [[ ! -f "$path/INTERPRETERS" ]]; then
    warn "pkg_interpreter_for: $1 has no interpreters"
    return 1
  fi
  while IFS= read -r interpreter; do
    if [[ "$interpreter" == */"$2" || "$interpreter" == */"$(basename "$2")" ]]; then
      printf '%s\n' "$path/${interpreter#*/"${path##*/}"/}" # Relocatable packages refer to /hab.
      return 0
    fi
  done <"$path/INTERPRETERS"
  warn "pkg_interpreter_for: $1 has no interpreter $2"
  return 1
}

fix_interpreter() {
  local targets=$1 package=$2 interpreter=$3 path file
  path=$(pkg_interpreter_for "$package" "$interpreter") || return 1
  for file in $targets; do
    # Edit a link's target, because a copy in node_modules/.bin would not find its modules.
    if [[ -f "$file" ]]; then file=$(readlink -f "$file"); else continue; fi
    if [[ -w "${file%/*}" ]]; then sed -e "s#\#\!.*${interpreter}#\#\!${path}#" -i "$file"; fi
  done
}

# Habitat builds with an empty /usr/bin, so plans link programs there. Never replace the host's
# programs.
ln() {
  local link=${!#}
  if [[ "$link" =~ ^(/usr)?/bin/[^/]+$ && -f "$link" ]]; then
    build_line "$link already exists"
    return 0
  fi
  command ln "$@"
}

normalize_checksum() { printf '%s\n' "${1,,}"; }

download_file() {
  local url=$1 destination=$2 shasum=${3:-} path
  case "$destination" in
    /*) path=$destination ;;
    *) path=$HAB_CACHE_SRC_PATH/$destination ;;
  esac
  if [[ -f "$path" && -n "$shasum" ]] && verify_sum "$path" "$shasum"; then
    build_line "$destination already exists"
    return 0
  fi
  build_line "Downloading $url"
  _stead_ask fetch "$url" "$path" "${shasum,,}"
}

verify_sum() {
  local actual
  actual=$(sha256sum "$1")
  [[ "${actual%% *}" == "${2,,}" ]]
}

verify_file() {
  local path
  case "$1" in
    /*) path=$1 ;;
    *) path=$HAB_CACHE_SRC_PATH/$1 ;;
  esac
  if ! verify_sum "$path" "$2"; then
    warn "$1 does not match the checksum in the plan: expected ${2,,}, got $(sha256sum "$path" | cut -d' ' -f1)"
    return 1
  fi
  build_line "Checksum verified for $1"
}

unpack_file() {
  local path
  case "$1" in
    /*) path=$1 ;;
    *) path=$HAB_CACHE_SRC_PATH/$1 ;;
  esac
  build_line "Unpacking $1"
  _stead_ask unpack "$path" "$HAB_CACHE_SRC_PATH"
}

update_pkg_version() {
  case "$_stead_phase" in
    load | begin | scaffold | setup_environment | before | download | verify | clean | unpack) ;;
    *) exit_with "update_pkg_version cannot be called from do_$_stead_phase on" 21 ;;
  esac
  local before=$pkg_version
  pkg_version=$(trim "$(pkg_version)")
  build_line "Version updated to '$pkg_version'"
  _stead_derive "$before"
}

_stead_known_env() {
  case "$1" in
    PATH | LD_RUN_PATH | LDFLAGS | CFLAGS | CPPFLAGS | CXXFLAGS | PKG_CONFIG_PATH)
      exit_with "$1 is computed by the build and cannot be set" 23
      ;;
  esac
}

set_runtime_env() {
  local force=
  if [[ "$1" == -f ]]; then
    force=yes
    shift
  fi
  _stead_known_env "$1"
  if [[ -z "$force" && -n "${_stead_runtime[$1]+x}" ]]; then exit_with "$1 is already set; use set_runtime_env -f" 23; fi
  _stead_runtime[$1]=$2
  export "$1=$2"
}

set_buildtime_env() {
  local force=
  if [[ "$1" == -f ]]; then
    force=yes
    shift
  fi
  _stead_known_env "$1"
  if [[ -z "$force" && -n "${!1+x}" && -z "${_stead_defaults[$1]+x}" ]]; then exit_with "$1 is already set; use set_buildtime_env -f" 23; fi
  export "$1=$2"
}

# Export the variable $1 with the value $2, unless the plan or the caller has set it.
_stead_default() {
  if [[ -z "${!1+x}" ]]; then
    _stead_defaults[$1]=yes
    export "$1=$2"
  fi
}

# Remove duplicates from the list $2, keeping first occurrences. $1 is the separator.
_stead_unique() {
  local separator=$1 rest=$2$1 out=$1 part
  while [[ -n "$rest" ]]; do
    part=${rest%%"$separator"*}
    rest=${rest#*"$separator"}
    if [[ -n "$part" && "$out" != *"$separator$part$separator"* ]]; then out+=$part$separator; fi
  done
  out=${out#"$separator"}
  printf '%s\n' "${out%"$separator"}"
}

# Prepend $2 to the list $3, using the separator of the variable $1.
_stead_prepend() {
  local name="HAB_ENV_$1_SEPARATOR" separator=:
  if [[ "$1" == CLASSPATH ]]; then separator=';'; fi
  push_to_path "$2" "$3" "${!name:-$separator}"
}

push_runtime_env() {
  _stead_known_env "$1"
  _stead_pushed[$1]=$(_stead_prepend "$1" "$2" "${_stead_pushed[$1]:-}")
  export "$1=$(_stead_prepend "$1" "$2" "${!1:-}")"
}

push_buildtime_env() {
  _stead_known_env "$1"
  export "$1=$(_stead_prepend "$1" "$2" "${!1:-}")"
}

dedupe_path() { _stead_unique "${2:-:}" "$1"; }
push_to_path() { _stead_unique "${3:-:}" "$1${3:-:}${2:-}"; }

# --- default callbacks

do_default_begin() { :; }
do_default_setup_environment() { :; }
do_default_before() { :; }
do_default_download() { if [[ -n "$pkg_source" ]]; then download_file "$pkg_source" "$pkg_filename" "$pkg_shasum"; fi; }
do_default_verify() {
  # A commit hash already serves as a checksum.
  if [[ -z "$pkg_filename" || (-n "$(_stead_commit)" && -z "$pkg_shasum") ]]; then return 0; fi
  verify_file "$pkg_filename" "$pkg_shasum"
}
do_default_clean() { rm -rf -- "${CACHE_PATH:?}"; }
do_default_unpack() { if [[ -n "$pkg_filename" ]]; then unpack_file "$pkg_filename"; fi; }
do_default_prepare() { :; }

do_default_build() {
  ./configure --prefix="$pkg_prefix"
  make
}

do_default_check() { make check; }
do_default_install() { make install; }
do_default_build_config() { _stead_ask config "$pkg_prefix"; }

do_default_build_service() {
  if [[ -z "$pkg_svc_run" || -f "$PLAN_CONTEXT/hooks/run" ]]; then return 0; fi
  local command=${pkg_svc_run//@__pkg_name__@/$pkg_name}
  local home=$pkg_svc_data_path directory=$pkg_svc_path
  # The path of another root would tie the package to this machine. A service starts in its directory.
  # shellcheck disable=SC2016
  if [[ "$HAB_ROOT_PATH" != /hab ]]; then home='$PWD/data' directory=.; fi
  # A deployment may give the service another name, and with it another directory.
  if [[ -n "${_stead_is_deployment:-}" && "$directory" == . && "$command" != *"'"* ]]; then command=${command//"$pkg_svc_path/"/\$PWD/}; fi
  {
    printf '#!/bin/sh\nexport HOME="%s"\ncd "%s"\n' "$home" "$directory"
    printf 'exec %s 2>&1\n' "$command"
  } >"$pkg_prefix/run"
}

do_default_strip() {
  if ! exists strip; then
    warn "strip is not installed, so debug symbols are kept"
    return 0
  fi
  local file head
  while IFS= read -r file; do # grep quickly preselects files, and each match is then inspected
    head=$(LC_ALL=C od -An -v -tx1 -N18 -- "$file" | tr -d ' \n')
    case "$head" in
      7f454c46????????????????????????0200*) strip --strip-all -- "$file" || warn "strip failed: $file" ;;
      7f454c46????????????????????????0300* | 7f454c46????????????????????????0003*) strip --strip-unneeded -- "$file" || warn "strip failed: $file" ;;
      213c617263683e0a*) strip --enable-deterministic-archives --strip-debug -- "$file" || warn "strip failed: $file" ;;
    esac
  done < <(LC_ALL=C find "$pkg_prefix" -type f -perm -u+w -exec grep -l -e $'^\x7fELF' -e '^!<arch>$' {} +)
}

do_default_after() { :; }
do_default_end() { :; }

_stead_callbacks=(begin setup_environment before download verify clean unpack prepare build install build_config build_service strip after end)
for _stead_name in "${_stead_callbacks[@]}"; do
  eval "do_${_stead_name}() { do_default_${_stead_name}; }"
done

# --- variables that a plan may rely on

declare -A pkg_exports=() pkg_binds=() pkg_binds_optional=() _stead_runtime=() _stead_pushed=() _stead_hab_env=() _stead_host=() _stead_aliases=() _stead_defaults=()
pkg_description=''
pkg_upstream_url=''
pkg_maintainer=''
pkg_license=()
pkg_source=''
pkg_filename=''
pkg_shasum=''
pkg_deps=()
pkg_build_deps=()
pkg_bin_dirs=()
pkg_lib_dirs=()
pkg_include_dirs=()
pkg_pconfig_dirs=()
pkg_interpreters=()
pkg_exposes=()
pkg_svc_run=''
pkg_svc_user=hab
pkg_svc_group=$pkg_svc_user
pkg_deps_resolved=()
pkg_build_deps_resolved=()
pkg_tdeps_resolved=()
pkg_build_tdeps_resolved=()
pkg_all_deps_resolved=()
pkg_all_tdeps_resolved=()
INITIAL_PATH=$PATH

# Set the directory variables for the service $1.
_stead_service() {
  pkg_svc_path=$HAB_ROOT_PATH/svc/$1
  pkg_svc_data_path=$pkg_svc_path/data
  pkg_svc_files_path=$pkg_svc_path/files
  pkg_svc_var_path=$pkg_svc_path/var
  pkg_svc_config_path=$pkg_svc_path/config
  pkg_svc_config_install_path=$pkg_svc_path/config_install
  pkg_svc_static_path=$pkg_svc_path/static
}
_stead_service @__pkg_name__@ # plans expand these paths in pkg_svc_run when sourced

# Print REPOSITORY-COMMIT, the archive's top directory, for a pkg_source such as
# git+https://HOST/REPOSITORY#COMMIT.
_stead_commit() {
  local name
  if [[ "$pkg_source" != git+*"#"* ]]; then return 0; fi
  name=$(basename "${pkg_source%%#*}" .git)
  printf '%s\n' "${name//[^A-Za-z0-9._+-]/_}-${pkg_source##*#}"
}

# Set the variables derived from name, version and release. $1 is a placeholder version to replace
# in existing values.
_stead_derive() {
  local before=${1:-} name commit
  commit=$(_stead_commit)
  if [[ -z "${_stead_dirname_given:-}" ]]; then pkg_dirname=${commit:-$pkg_name-$pkg_version}; else pkg_dirname=${pkg_dirname//"$before"/"$pkg_version"}; fi
  if [[ -n "$before" ]]; then
    for name in pkg_source pkg_filename PATH; do printf -v "$name" '%s' "${!name//"$before"/"$pkg_version"}"; done
    for name in "${!_stead_runtime[@]}"; do _stead_runtime[$name]=${_stead_runtime[$name]//"$before"/"$pkg_version"}; done
    for name in "${!_stead_pushed[@]}"; do _stead_pushed[$name]=${_stead_pushed[$name]//"$before"/"$pkg_version"}; done
  fi
  if [[ -n "$commit" && -z "$pkg_filename" ]]; then pkg_filename=$commit.tar; fi
  if [[ -n "$pkg_source" && -z "$pkg_filename" ]]; then pkg_filename=$(basename "${pkg_source%%[?#]*}"); fi
  pkg_ident=$pkg_origin/$pkg_name/$pkg_version/$pkg_release
  pkg_prefix=$HAB_PKG_PATH/$pkg_ident
  pkg_artifact=$HAB_CACHE_ARTIFACT_PATH/$pkg_origin-$pkg_name-$pkg_version-$pkg_release-$pkg_target.hart
  PREFIX=$pkg_prefix
  CACHE_PATH=$HAB_CACHE_SRC_PATH/$pkg_dirname
  if [[ -n "$pkg_source" ]]; then SRC_PATH=$CACHE_PATH; else SRC_PATH=$STEAD_CONTEXT; fi
  _stead_service "$pkg_name"
  prefix=$pkg_prefix
  export PREFIX prefix pkg_prefix pkg_name pkg_origin pkg_version pkg_release
}

# --- load the plan and run its phases

# Runs however the build stops: a failed command, exit_with, a signal or a rejected request.
_stead_ended() {
  local status=$?
  trap - EXIT
  trap '' HUP INT TERM # signals are sent repeatedly; do_after_failure inherits this trap
  set +e
  if ((status != 0)) && declare -F do_after_failure >/dev/null; then
    build_line "Running do_after_failure"
    (
      set -e
      do_after_failure
    )
    if (($? != 0)); then warn "do_after_failure failed"; fi
  fi
  exit "$status"
}

# Add the scaffolding and its dependencies as the first build dependencies. Its library replaces
# default callbacks and may add more dependencies.
_stead_scaffold() {
  local directory brought=()
  directory=$(pkg_path_for "$pkg_scaffolding") || exit_with "the scaffolding $pkg_scaffolding was not found" 17
  if [[ ! -f "$directory/lib/scaffolding.sh" ]]; then exit_with "$pkg_scaffolding is not a scaffolding: it has no lib/scaffolding.sh" 17; fi
  if [[ -f "$directory/DEPS" ]]; then mapfile -t brought <"$directory/DEPS"; fi
  pkg_build_deps=("$pkg_scaffolding" "${brought[@]}" "${pkg_build_deps[@]}")
  _stead_tell resolve
  build_line "Loading the scaffolding $directory"
  source "$directory/lib/scaffolding.sh" || exit_with "the scaffolding $pkg_scaffolding could not be loaded" 17
  if declare -F scaffolding_load >/dev/null; then scaffolding_load; fi
  _stead_scaffolded=yes
}

# As in Habitat, these callbacks start in the plan's directory, and a `cd` in one of them persists.
_stead_callback() {
  _stead_phase=$1
  _stead_ask begin "$1"
  "do_$1"
}

# Only do_prepare, do_build, do_check and do_install start in the source directory.
_stead_source_callback() {
  local _stead_outer=$PWD
  _stead_phase=$1
  _stead_ask begin "$1"
  cd "$SRC_PATH"
  "do_$1"
  cd "$_stead_outer" 2>/dev/null || cd "$PLAN_CONTEXT"
}

cd "$PLAN_CONTEXT"
SRC_PATH=$STEAD_CONTEXT
trap _stead_ended EXIT
trap 'trap "" HUP INT TERM; exit 143' HUP INT TERM
# As in Habitat, only the last exit status matters.
source "$_stead_plan" || exit_with "the plan could not be sourced"
if [[ -n "${HAB_ORIGIN:-}" ]]; then pkg_origin=$HAB_ORIGIN; fi
if [[ -z "${pkg_version:-}" ]] && declare -F pkg_version >/dev/null; then pkg_version=0.version-not-set-yet; fi
if [[ -n "${pkg_dirname:-}" ]]; then _stead_dirname_given=yes; fi
_stead_tell loaded
_stead_derive

_stead_callback begin
_stead_phase=resolve
_stead_tell resolve
if [[ -n "${pkg_scaffolding:-}" ]]; then
  _stead_phase=scaffold
  _stead_ask begin scaffold
  _stead_scaffold
  _stead_tell resolve
fi
_stead_callback setup_environment
mkdir -p "$HAB_CACHE_SRC_PATH"
_stead_callback before
_stead_callback download
_stead_callback verify
_stead_callback clean
_stead_callback unpack
if [[ -n "$pkg_source" && -d "$PLAN_CONTEXT/$pkg_dirname" && -z "$(ls -A "$SRC_PATH" 2>/dev/null)" ]]; then
  exit_with "the source is in $PLAN_CONTEXT/$pkg_dirname, but the build reads $SRC_PATH: delete the former, and begin do_unpack with: cd \"\$HAB_CACHE_SRC_PATH\"" 21
fi
_stead_phase=flags
_stead_tell flags
if [[ -d "$SRC_PATH" && -n "$pkg_source" ]]; then
  while IFS= read -r -d '' _stead_file; do
    # Otherwise libtool treats our run paths as system paths and drops them.
    sed -e 's/^\(eval sys_lib_.*search_path=\).*/\1/' -i "$_stead_file"
  done < <(find "$SRC_PATH" -name ltmain.sh -type f -print0)
fi
if [[ "$pkg_version" == 0.version-not-set-yet || "$pkg_version" == _* ]]; then
  exit_with "the version is not known yet: call update_pkg_version in do_before" 21
fi
mkdir -p "$SRC_PATH" "$CACHE_PATH" 2>/dev/null || true
_stead_source_callback prepare
_stead_source_callback build
if [[ -n "${DO_CHECK:-}" ]] && declare -F do_check >/dev/null; then _stead_source_callback check; fi
_stead_phase=install
_stead_ask prefix "$pkg_prefix"
mkdir -p "$pkg_prefix"
for _stead_name in "${pkg_bin_dirs[@]}" "${pkg_lib_dirs[@]}" "${pkg_include_dirs[@]}" "${pkg_pconfig_dirs[@]}"; do
  mkdir -p "$pkg_prefix/$_stead_name"
done
_stead_source_callback install
_stead_callback build_config
_stead_callback build_service
_stead_callback strip
_stead_callback after
_stead_phase=package
_stead_tell package
_stead_callback end
if declare -F do_after_success >/dev/null; then (do_after_success) || warn "do_after_success failed"; fi
_stead_ask done
