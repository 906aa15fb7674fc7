# The replacement of core/scaffolding-node: default callbacks that package a Node.js application.
# It reads the same scaffolding_* variables, and writes the same layout (docs/reference/plan.md).

scaffolding_load() {
  if ! jq empty "$SRC_PATH/package.json"; then
    exit_with "$pkg_scaffolding needs a valid package.json; build in the application's directory" 5
  fi
  declare -gA scaffolding_env scaffolding_process_bins
  : "${scaffolding_env[PORT]="{{cfg.app.port}}"}"
  : "${scaffolding_env[NODE_ENV]="{{cfg.node_env}}"}"
  : "${pkg_exports[port]=app.port}"
  : "${scaffolding_node_pkg:=$(_node_choose_package)}"
  _node_choose_manager
  _node_find_processes
  pkg_deps=("$scaffolding_node_pkg" "${pkg_deps[@]}" core/busybox-static)
  pkg_bin_dirs+=(bin app/node_modules/.bin)
  : "${pkg_svc_run:=$pkg_name-web}"
}

# Print the dependency for the version in package.json or .nvmrc.
_node_choose_package() {
  local wanted default_major=14 recent_major=22
  wanted=$(jq -r '.engines.node // ""' "$SRC_PATH/package.json")
  if [[ -z "$wanted" && -f "$SRC_PATH/.nvmrc" ]]; then wanted=$(trim "$(<"$SRC_PATH/.nvmrc")"); fi
  wanted=${wanted##*||} # The last alternative is usually the newest.
  if [[ "$wanted" =~ ^[=v\ ]*([0-9]+\.[0-9]+\.[0-9]+)$ ]]; then
    echo "core/node/${BASH_REMATCH[1]}"
  elif [[ "$wanted" =~ ^\ *\>[=v\ ]*([0-9]+)[^\<]*$ ]] && ((BASH_REMATCH[1] <= recent_major)); then
    if ((BASH_REMATCH[1] <= default_major)); then echo core/node; else echo "core/node/$recent_major"; fi
  elif [[ "$wanted" =~ [0-9]+ ]]; then
    echo "core/node/${BASH_REMATCH[0]}"
  else
    echo core/node
  fi
}

_node_choose_manager() {
  if [[ -f "$SRC_PATH/yarn.lock" && ! -f "$SRC_PATH/package-lock.json" ]]; then
    : "${scaffolding_pkg_manager:=yarn}"
  fi
  case "${scaffolding_pkg_manager:=npm}" in
    npm) ;;
    yarn) pkg_build_deps+=(core/yarn "$scaffolding_node_pkg") ;;
    *) exit_with "scaffolding_pkg_manager must be npm or yarn, not $scaffolding_pkg_manager" 9 ;;
  esac
}

_node_find_processes() {
  local line start
  if [[ -f "$SRC_PATH/Procfile" ]]; then
    while IFS= read -r line || [[ -n "$line" ]]; do
      if [[ "$line" =~ ^([[:alnum:]_-]+):(.+)$ ]]; then
        : "${scaffolding_process_bins[${BASH_REMATCH[1]}]=$(trim "${BASH_REMATCH[2]}")}"
      fi
    done <"$SRC_PATH/Procfile"
  fi
  start=$(jq -r '.scripts.start // ""' "$SRC_PATH/package.json")
  if [[ -n "$start" ]]; then : "${scaffolding_process_bins[web]=$start}"; fi
  if [[ -z "${scaffolding_process_bins[web]:-}$pkg_svc_run" && ! -f "$PLAN_CONTEXT/hooks/run" ]]; then
    exit_with "the application has no start command; add scripts.start to package.json" 11
  fi
  : "${scaffolding_process_bins[sh]=sh}"
}

# Copy the application's files to the directory $1, except for those that Git ignores.
_node_copy_application() {
  local list=(find . ! -type d -print0)
  if git rev-parse --git-dir &>/dev/null && ! git check-ignore -q package.json; then
    list=(git ls-files -z --cached --others --exclude-standard)
  fi
  mkdir -p "$1"
  "${list[@]}" |
    tar -c --exclude-vcs --exclude={habitat,results,node_modules,.stead} --ignore-failed-read \
      --null -T - | tar -x --no-same-owner -C "$1"
}

scaffolding_modules_install() {
  if [[ "$scaffolding_pkg_manager" == yarn ]]; then
    yarn install --pure-lockfile --ignore-engines --no-progress
    mkdir -p node_modules
    cp -a node_modules "$CACHE_PATH/"
  else
    _node_copy_application "$CACHE_PATH"
    (cd "$CACHE_PATH" && npm install --unsafe-perm --loglevel error && mkdir -p node_modules)
  fi
}

scaffolding_install_app() { _node_copy_application "$scaffolding_app_prefix"; }

scaffolding_install_node_modules() {
  rm -rf "$scaffolding_app_prefix/node_modules"
  cp -a "$CACHE_PATH/node_modules" "$scaffolding_app_prefix/"
}

# The programs name no absolute path, so that the package works under any root and service name.
scaffolding_create_process_bins() {
  local name
  for name in "${!scaffolding_process_bins[@]}"; do
    cat >"$pkg_prefix/bin/$pkg_name-$name" <<SCRIPT
#!/bin/sh -e
program=\$(readlink -f "\$0")
service=\$PWD
[ -f "\$service/config/app_env.sh" ] || service=\${program%/pkgs/*}/svc/$pkg_name
export HOME="\$service/data"
. "\$service/config/app_env.sh"
cd "\${program%/*/*}/app"
exec env ${scaffolding_process_bins[$name]} "\$@"
SCRIPT
    chmod 755 "$pkg_prefix/bin/$pkg_name-$name"
  done
}

_node_write_config() {
  local name defaults='' file=$pkg_prefix/default.toml
  mkdir -p "$pkg_prefix/config"
  for name in "${!scaffolding_env[@]}"; do
    printf "export %s='%s'\n" "$name" "${scaffolding_env[$name]}"
  done >>"$pkg_prefix/config/app_env.sh"
  if [[ -f "$file" ]]; then defaults=$(<"$file"); fi
  {
    if ! grep -Eq '^\s*node_env\s*=' <<<"$defaults"; then echo 'node_env = "production"'; fi
    printf '%s\n' "$defaults"
    if ! grep -Eq '^\s*(\[app\]|app\s*[.=])' <<<"$defaults"; then
      printf '\n[app]\nport = %s\n' "${scaffolding_app_port:-8000}"
    fi
  } >"$file"
}

do_default_prepare() {
  export NODE_ENV=development # Builds need the development dependencies.
  scaffolding_app_prefix=$pkg_prefix/app
}

do_default_build() { scaffolding_modules_install; }

do_default_install() {
  scaffolding_app_prefix=$pkg_prefix/app
  scaffolding_install_app
  scaffolding_install_node_modules
  scaffolding_create_process_bins
}

do_default_build_config() {
  _stead_ask config "$pkg_prefix"
  _node_write_config
}

do_default_strip() { :; }
