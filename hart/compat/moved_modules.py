"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
hart -> .: dataclass=dataclasses lazy_pattern=re
hart -> hart: digest=artifact error_group=errors filelist=file_list root_path=root
hart -> hart.archive: members tarball=pack tarstream=tar_reader xzstream=xz_reader
hart -> hart.cli: cli_artifact=artifact cli_keys=keys
hart -> hart.config: pattern=regex_cost schema schema_document schema_words=schema_messages
    toml_lines
hart -> hart.installed: kernel=rename pins staging sweep=garbage
hart -> hart.keys: keyfile=format sealed=encrypted_message
hart -> hart.runtime: containment=resource_limits placed=package_view servicedir=service_dir
hart -> stead.cli: habitat
hart -> steadlib: about backoff fields files limits local_socket recovery spelling text wire
hart -> steadlib.cli: console options
hart -> steadlib.compat: former_paths
hart -> steadlib.http: http_library=session resolver
hart -> steadlib.linux: account
hart -> steadlib.server: listening
hart.aws -> steadlib.clouds.aws: caller_identity client errors metadata request
hart.checks -> hart.checks.core: check_file compare kinds rendering report
hart.cli -> hart.cli: built_here=local_build_hint
hart.cli -> stead.cli: group_help=tree habitat synonyms=suggestions
hart.cli -> steadlib.cli: click_command=declare console declare duration given_file=file_arguments
    invocation live_line options parameter=declare plain_line=declare questions text_layout
    value_types=declare
hart.clouds -> steadlib.clouds: cloud table=registry
hart.clouds.aws -> steadlib.clouds.aws: caller_identity client cloud errors
    metadata request secrets
hart.http -> steadlib.http: certificate connection library=session loopback network_error
    plain_response=session proxy session
hart.installed -> hart.runtime: database_data
hart.installed -> supervisor.service.data: database_releases
hart.keys -> hart.keys: ed25519=format
hart.runtime -> hart.runtime: needed_services=backing_services own_view=data_mount
hart.runtime -> steadlib.linux: account child_process enter_view left_processes=leftover_processes
    program system_calls
hart.server -> steadlib.server: certificate_end=tls connection idle_connections listener listening
    pem=tls places=connection_slots sockets tls
hart.template -> hart.template: values=runtime
hart.threads -> steadlib: background
hart.timing -> steadlib.schedules: schedule time_zone
hart.web -> steadlib.web: browser_scheme cookie pages same_site
"""
