"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
stead.aws.template.terraform -> stead.aws.template.terraform: depot=module launches=module
stead.bundle -> stead.bundle: conda=tools prebuilt_restic=archive
stead.cli -> stead.cli: usage_errors=main
stead.fleet -> stead.fleet.secrets: instance_readers reader_rules rotation
stead.fleet.ssh -> stead.fleet.cli: cli=reboot
stead.project -> stead.hosts: address_rules authority_change confirmation connection
    consent=confirmation dashboard_tunnel network_rules old_agent plan_questions preflight protocol
    reboot_rules running_jobs ssh ssh_arguments survey=preflight
stead.project -> stead.project: places=local_state wishes=desired_state
stead.project -> stead.project.agent_protocol: operations replies
stead.project -> stead.project.backups: backup_copy cutover_rules
stead.project -> stead.hosts.backups: backup_catalog backup_place=backup_location
stead.project -> stead.project.configuration: folder=project_directory project_file variables
stead.project.agent -> stead.compat: legacy_clients missing_proxy old_laptops=legacy_clients
stead.project.agent -> stead.hosts.agent: channel commands control dispatch lock old_builds
    received_images system
stead.project.agent -> stead.project.agent.backup_and_restore: backup_job backups cutover staging
stead.project.agent -> stead.hosts.backups: data_directory databases programs restic
stead.project.agent.archiver -> stead.hosts.backups: copy_server
stead.project.agent.backup_and_restore -> stead.hosts.backups: kept_packages restic
stead.project.agent.backup_and_restore.log_archive -> stead.hosts.backups.log_archive: archiver
    host replay repository retention=archiver server spool transfers verification
stead.project.agent.database_backups -> stead.hosts.backups.database_backups: contents detach
    mariadb postgresql redis sqlite sqlite_copy versions
stead.project.agent.workers -> stead.hosts.agent.workers: build plan process transfer
stead.project.agent_protocol -> stead.hosts: protocol
stead.project.backups -> stead.hosts.backups: backup_catalog backup_location log_catalog log_rules
stead.project.bundles -> stead.hosts.bundles: build_host=builds builds sources upload
stead.project.database -> stead.hosts: pause
stead.project.database -> stead.hosts.database: importing relay sql_script tunnel
stead.project.restoring -> stead.hosts.backups: choice
stead.project.ssh_transport -> stead.hosts: connection old_agent ssh ssh_arguments
stead.project.steps -> stead.hosts: install local_image reboot ring_addresses
stead.project.steps -> stead.project.health: health=inside
stead.project.steps -> stead.project.restoring: restore
stead.project.steps -> stead.project.steps: needs=backing_services
"""
