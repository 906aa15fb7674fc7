# The replacement of core/scaffolding-go: default callbacks that build and install a Go program.
# It reads the same scaffolding_go_* variables (docs/reference/plan.md).

scaffolding_load() {
  local import_path=${scaffolding_go_base_path:-localhost/user}/$pkg_name
  if [[ -n "$pkg_source" ]]; then import_path=${pkg_source#*://}; fi
  : "${scaffolding_go_gopath:=$HAB_CACHE_SRC_PATH/scaffolding-go-gopath}"
  scaffolding_go_workspace_src=$scaffolding_go_gopath/src
  scaffolding_go_pkg_path=$scaffolding_go_workspace_src/$import_path
  export GOPATH=$scaffolding_go_gopath GO111MODULE=${scaffolding_go_module:-auto}
}

scaffolding_go_before() {
  mkdir -p "${scaffolding_go_pkg_path%/*}"
  if [[ -z "$pkg_source" ]]; then command ln -sfn "$SRC_PATH" "$scaffolding_go_pkg_path"; fi
}

scaffolding_go_download() {
  if [[ -n "$pkg_source" ]]; then git clone --depth 1 "$pkg_source" "$scaffolding_go_pkg_path"; fi
}

# Go no longer downloads into GOPATH, so a copy of the source becomes a module.
_go_create_module() {
  if [[ -L "$scaffolding_go_pkg_path" ]]; then
    rm "$scaffolding_go_pkg_path"
    cp -R "$SRC_PATH" "$scaffolding_go_pkg_path"
  fi
  (
    cd "$scaffolding_go_pkg_path"
    go mod init "${scaffolding_go_pkg_path#"$scaffolding_go_workspace_src/"}"
    go mod tidy
  )
}

scaffolding_go_build() {
  PATH+=:$GOPATH/bin
  if [[ ! -f "$scaffolding_go_pkg_path/go.mod" && ! -d "$scaffolding_go_pkg_path/vendor" ]]; then
    if [[ -n "$pkg_source${scaffolding_go_build_deps[*]}" ]]; then _go_create_module; fi
  fi
  (
    cd "$scaffolding_go_pkg_path"
    if [[ -f Makefile ]]; then make; else go build; fi
  )
}

scaffolding_go_install() {
  mkdir -p "$pkg_prefix/bin"
  if [[ "$GO111MODULE" == on && -f "$scaffolding_go_pkg_path/$pkg_name" ]]; then
    mv "$scaffolding_go_pkg_path/$pkg_name" "$pkg_prefix/bin/"
    return
  fi
  (cd "$scaffolding_go_pkg_path" && GOBIN=$GOPATH/bin go install)
  cp -R "$GOPATH/bin/." "$pkg_prefix/bin/"
}

do_default_before() { scaffolding_go_before; }
do_default_download() { scaffolding_go_download; }
do_default_verify() { :; }
do_default_unpack() { :; }
do_default_build() { scaffolding_go_build; }
do_default_install() { scaffolding_go_install; }
