"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
supervisor -> steadlib: aside=background
supervisor -> steadlib.compat: former_names=former_paths
supervisor -> steadlib.server: doorway=listener tls
supervisor -> supervisor.api: commands file_watch host parts successor
supervisor -> supervisor.api.commands: change_view=deploy_view
supervisor -> supervisor.api.commands.configuration: config_view configuration=config
    file_commands=file
supervisor -> supervisor.api.commands.rings: lease_commands=lease ring_commands=ring
    ring_keys=ring_key
supervisor -> supervisor.api.commands.rollouts: deploy_commands=deploy deploy_request
    freeze_commands=deploy
supervisor -> supervisor.api.commands.services: bundles=bundle declared=host_file job_commands=job
    loading=admission
supervisor -> supervisor.base: clock condition control critical_section duration
    ending=exit_watchdog exit_watchdog finding journal part plain=text pulse=condition text
supervisor -> supervisor.base.control: control_server=server request=messages
supervisor -> supervisor.base.journal: chronicle=history terminal=json_stderr
supervisor -> supervisor.cli: cli_options=options
supervisor -> supervisor.cli.configuration: cli_config=config cli_file=file
supervisor -> supervisor.cli.host: cli_apply=host_file cli_ring_options=sup_options cli_sup=sup
    desired=host_plan replacement=upgrade
supervisor -> supervisor.cli.rings: cli_lease=lease cli_ring=ring cli_ring_key=ring_key
supervisor -> supervisor.cli.rollouts: cli_deploy=rollout live=rollout_watch
supervisor -> supervisor.cli.services: cli_job=job cli_logs=logs cli_svc=svc cli_why=why
supervisor -> supervisor.cli.systemd: unit=systemd_unit
supervisor -> supervisor.cluster: census_sync
supervisor -> supervisor.features: gateway
supervisor -> supervisor.features.doctor: checkup=doctor_probes cli_doctor=cli doctor=rules
supervisor -> supervisor.features.drift: cli_verify=cli drift=rules upkeep=drift_repair
supervisor -> supervisor.features.gateway: gate=access gateway_view=views lag=counts
supervisor -> supervisor.features.log_forwarding: journald
supervisor -> supervisor.features.metrics: metrics=prometheus
supervisor -> supervisor.holder.client: attach=connection holder_client=connection holder_sockets
supervisor -> supervisor.model: cloud groups settings
supervisor -> supervisor.model.groups: acks=acknowledgements acquaintance=first_sync census facts
    ringfiles=files roll=census_cache
supervisor -> supervisor.model.template_rendering.core: context
supervisor -> supervisor.ring: addresses backlog=disk_queue ring_key=key_choice
    ring_keychain=keychain ring_keyfiles=keyfiles ring_view=status
supervisor -> supervisor.service: ports=host_interfaces services=manager updates=channel_updates
    view=status
supervisor -> supervisor.service.depot: depot_access depot_answers=response_cache
    depots=depot_access
supervisor -> supervisor.service.logs: logfile=reader logline=line packer=compress
supervisor -> supervisor.service.run: port_owner_lookup
supervisor.api -> supervisor.features.package_cleanup: package_cleanup=cleaner
supervisor.api.commands -> supervisor.api.commands.configuration: config config_change config_secret
    config_view file
supervisor.api.commands -> supervisor.api.commands.rings: lease ring ring_join_rules ring_key
    ring_token sup_token
supervisor.api.commands -> supervisor.api.commands.rollouts: deploy deploy_request
supervisor.api.commands -> supervisor.api.commands.services: admission bundle capabilities host_file
    job reading svc
supervisor.api.commands -> supervisor.features.drift: verify=handlers
supervisor.api.commands -> supervisor.features.expulsion: ring_expel=handlers
supervisor.api.commands.certificates -> supervisor.features.certificates.handlers:
    certificate=orders certificate_hosts=restrictions
supervisor.api.commands.fleet -> supervisor.api.commands.rings: revocation
supervisor.api.commands.fleet -> supervisor.features.certificates.handlers: certificate=orders
    certificate_hosts=restrictions
supervisor.api.commands.fleet -> supervisor.features.events: events=handlers ring_names
supervisor.api.commands.fleet -> supervisor.features.incidents: incident=handlers
supervisor.api.commands.fleet -> supervisor.features.metrics: figures=handlers metrics=handlers
supervisor.api.commands.fleet -> supervisor.features.pipeline: pipeline=handlers
supervisor.api.commands.monitoring -> supervisor.api.commands.services: reading
supervisor.api.commands.monitoring -> supervisor.features.drift: verify=handlers
supervisor.api.commands.monitoring -> supervisor.features.events: events=handlers ring_names
supervisor.api.commands.monitoring -> supervisor.features.incidents: incident=handlers
supervisor.api.commands.monitoring -> supervisor.features.metrics: metrics=handlers
supervisor.api.commands.rings -> supervisor.features.expulsion: ring_expel=handlers
supervisor.api.commands.rollouts -> supervisor.features.pipeline: pipeline=handlers
supervisor.api.gateway -> supervisor.features.gateway: access connection control counts
    lasting_response=streaming_response paths port request_body responses routes=router server
    streaming_response views
supervisor.api.gateway -> supervisor.features.habitat: habitat=gateway
supervisor.api.gateway -> supervisor.features.metrics: metrics=prometheus
supervisor.api.gateway.pages -> supervisor.features.events: events=events_page
supervisor.api.gateway.pages -> supervisor.features.incidents: incidents=incident_lines
supervisor.api.gateway.pages -> supervisor.features.metrics: figures=graphs metrics=graphs
supervisor.api.gateway.pages -> supervisor.features.pipeline: pipeline=pipeline_page
supervisor.api.gateway.pages -> supervisor.features.projects: project=project_page
supervisor.api.gateway.pages -> supervisor.features.restore: restore=restore_page
supervisor.api.gateway.pages -> supervisor.features.web_base: context rendering
supervisor.api.gateway.pages -> supervisor.features.web_ui: actions configuration group hosts live
    logs pages session
supervisor.api.habitat -> supervisor.features.habitat: former_run=state_import ring_file
    state_import
supervisor.api.lock -> supervisor.api.lock: tokens=proposal
supervisor.api.needs -> supervisor.api.backing_services: sharing unbound
supervisor.api.restore -> supervisor.features.restore: commands=handlers difference driver recorder
    wrong_clock
supervisor.api.restore.core -> supervisor.features.restore.core: document history moment plan
supervisor.api.snapshot -> supervisor.features.snapshots: commands=handlers content keeper rules
    transfer
supervisor.aws -> supervisor.features.clouds.aws: checks depot_key permissions ring_key
    signed_document
supervisor.aws.balancers -> supervisor.features.clouds.aws.balancers: cloud_map dns_record entries
    own_address target_groups target_health
supervisor.aws.balancers -> supervisor.features.target_watch.core: left_targets=stale_targets
    unhealthy_targets
supervisor.aws.balancers -> supervisor.service.balancers: registrar
supervisor.aws.doctor -> stead.aws.doctor: probes
supervisor.aws.doctor -> stead.aws.doctor.core: findings permission_probes ring_rules
supervisor.aws.join -> supervisor.features.clouds.aws.join: source
supervisor.aws.join -> supervisor.features.clouds.aws.join.core: candidates instances polling
    selector
supervisor.aws.scaling -> supervisor.features.clouds.aws.scaling.core: launch notices refresh
supervisor.aws.template -> stead.aws.template: depot_host depot_storage fleet hosts network roles
    stack user_data yaml_text
supervisor.balancers -> supervisor.features.target_watch.core: left_targets=stale_targets
    unhealthy_targets
supervisor.balancers -> supervisor.service.balancers: registrar
supervisor.base.journal -> supervisor.base.journal: quotes=redaction
supervisor.certificates -> supervisor.features.certificates: account acme_order attempt
    internal_order keeper order_process pem service_files
supervisor.certificates -> supervisor.features.certificates.core: documents problems schedule
supervisor.certificates.dns_providers -> supervisor.features.certificates.dns_providers:
    challenge_record cloud_zones cloudflare program provider rfc2136 table visibility
supervisor.change -> supervisor.cluster.rollout: driver freeze heard=observed ownpart=member
    partfile=member_store poller=channel_poller proposer readying=preparation
supervisor.change -> supervisor.cluster.rollout.core: board=progress channel decide document
    part=transitions proposal revision=closing state=target status steps wish=proposal
supervisor.change -> supervisor.features.simulate.core: rehearsal=simulation
supervisor.change -> supervisor.model.spec: policy=update_policy windows
supervisor.cli -> supervisor.cli: status_verdict=status_format
supervisor.cli -> supervisor.cli.configuration: config config_secret config_view file
supervisor.cli -> supervisor.cli.host: host_file host_plan join_with sup sup_options sup_run upgrade
supervisor.cli -> supervisor.cli.rings: lease ring ring_join_rules ring_key ring_token sup_token
supervisor.cli -> supervisor.cli.rollouts: deploy=rollout deploy_watch=rollout_watch
    rehearse=rollout rollout
supervisor.cli -> supervisor.cli.services: job logs svc svc_status why
supervisor.cli -> supervisor.cli.systemd: systemd_unit
supervisor.cli -> supervisor.features.doctor: doctor=cli
supervisor.cli -> supervisor.features.drift: verify=cli
supervisor.cli.aws -> stead.aws.cli: bootstrap doctor template
supervisor.cli.certificate -> supervisor.features.certificates.cli: authority certificate sealing
supervisor.cli.fleet -> supervisor.cli.fleet: side_by_side=parallel status_table=all_hosts
supervisor.cli.fleet -> supervisor.cli.rings: lease ring_join ring_join_rules
supervisor.cli.fleet -> supervisor.cli.rollouts: deploy_watch=rollout_watch rollout_watch
supervisor.cli.fleet -> supervisor.features.events: events=cli
supervisor.cli.fleet -> supervisor.features.incidents: incident=cli
supervisor.cli.fleet -> supervisor.features.metrics: figures=cli metrics=cli
supervisor.cli.fleet -> supervisor.features.pipeline: pipeline=cli
supervisor.cli.fleet -> supervisor.features.restore: restore=cli
supervisor.cli.fleet -> supervisor.features.snapshots: snapshot=cli
supervisor.cli.monitoring -> supervisor.cli.services: why
supervisor.cli.monitoring -> supervisor.features.doctor: doctor=cli
supervisor.cli.monitoring -> supervisor.features.drift: verify=cli
supervisor.cli.monitoring -> supervisor.features.events: events=cli
supervisor.cli.monitoring -> supervisor.features.incidents: incident=cli
supervisor.cli.monitoring -> supervisor.features.metrics: metrics=cli
supervisor.cli.needs -> supervisor.cli.backing_services: passwords services values
supervisor.cli.ring_integrity -> supervisor.cli.rings: conflicts lock
supervisor.cli.ring_integrity -> supervisor.features.expulsion: expel=cli
supervisor.cli.rings -> supervisor.features.expulsion: expel=cli
supervisor.cli.rings -> supervisor.features.snapshots: snapshot=cli
supervisor.cli.rollouts -> supervisor.features.pipeline: pipeline=cli
supervisor.cli.rollouts -> supervisor.features.restore: restore=cli
supervisor.cli.svc_exec -> supervisor.cli.services: command=svc_exec script=svc_exec
    surroundings=svc_exec
supervisor.clouds.aws -> stead.aws: role_access stack_update
supervisor.clouds.aws -> supervisor.features.clouds.aws: balancer_kinds checks cloud cloudwatch
    depot_instance depot_key depot_volume event_bridge identity instances permissions ring_key
    service_role signed_document source_text stored_object txt_records
supervisor.clouds.aws.balancers -> supervisor.features.clouds.aws.balancers: cloud_map dns_record
    entries own_address target_groups target_health
supervisor.clouds.aws.cli -> stead.aws.cli: bootstrap doctor image template
supervisor.clouds.aws.doctor -> stead.aws.doctor: probes
supervisor.clouds.aws.doctor -> stead.aws.doctor.core: findings permission_probes ring_rules
supervisor.clouds.aws.join -> supervisor.features.clouds.aws.join: discovery member_instances source
supervisor.clouds.aws.join -> supervisor.features.clouds.aws.join.core: candidates instances polling
    selector
supervisor.clouds.aws.join.core -> supervisor.features.clouds.aws.join.core: candidates instances
    polling selector
supervisor.clouds.aws.scaling -> supervisor.features.clouds.aws.scaling: auto_scaling refresh_freeze
    warm_pool
supervisor.clouds.aws.scaling -> supervisor.features.clouds.aws.scaling.core: launch notices refresh
supervisor.clouds.aws.scaling.core -> supervisor.features.clouds.aws.scaling.core: launch notices
    refresh
supervisor.clouds.aws.template -> stead.aws.template: archive balancer changes depot_host
    depot_storage endpoints fleet hosts image network roles stack user_data yaml_text
supervisor.clouds.aws.template.terraform -> stead.aws.template.terraform: hcl kinds module
    references several=module
supervisor.cluster -> supervisor.features.private_network: network_monitor=monitor
supervisor.cluster.balancers -> supervisor.features.target_watch: left_targets=stale_target_cleanup
    stale_target_cleanup target_health
supervisor.cluster.certificates -> supervisor.features.certificates: account acme_order attempt
    internal_order keeper order_process pem renewal_info replacement restriction service_files
    status
supervisor.cluster.certificates.core -> supervisor.features.certificates.core: challenges documents
    order_messages problems schedule
supervisor.cluster.certificates.dns_providers -> supervisor.features.certificates.dns_providers:
    challenge_record cloud_zones cloudflare program provider rfc2136 table visibility
supervisor.cluster.rollout -> supervisor.cluster.rollout: kept_request=queued_request
    other_causes=traffic_watch request_keeper=request_queue step_down=member
supervisor.cluster.rollout.core -> supervisor.cluster.rollout.core: places=positions
supervisor.cluster.rollout.core -> supervisor.features.simulate.core: simulation
supervisor.cluster.rollout.core -> supervisor.model.groups: packed_document=packed_rollout
supervisor.commands -> supervisor.api.commands: command=handlers deploy_view doctor=sup
    name_suggestions remote table update_view
supervisor.commands -> supervisor.api.commands.configuration: config config_change config_secret
    config_view file
supervisor.commands -> supervisor.api.commands.rings: lease ring ring_join_rules ring_key ring_token
    sup_token
supervisor.commands -> supervisor.api.commands.rollouts: deploy deploy_request freeze=deploy
supervisor.commands -> supervisor.api.commands.services: admission bundle host_file job reading svc
supervisor.commands -> supervisor.features.drift: verify=handlers
supervisor.commands -> supervisor.features.pipeline: pipeline=handlers
supervisor.commands.certificate -> supervisor.features.certificates.handlers: change=orders
    listing=orders
supervisor.commands.fleet -> supervisor.api.commands.configuration: config_form=config_view
supervisor.commands.fleet -> supervisor.features.events: events=handlers
supervisor.commands.fleet -> supervisor.features.incidents: incident=handlers
supervisor.commands.fleet -> supervisor.features.metrics: figures=handlers
supervisor.control -> supervisor.base.control: client conversation names not_running
    request=messages server
supervisor.data -> supervisor.service.data: foreign_data notices
supervisor.features.projects -> supervisor.model.backups: backup_state log_state
supervisor.figures -> supervisor.features.metrics: counters sampler store
supervisor.figures -> supervisor.features.metrics.core: graph recent_answers=recent_responses rows
    samples series spans
supervisor.fleet -> supervisor.features.fleet_summary: groups overview
supervisor.fleet -> supervisor.features.pipeline.core: pipeline
supervisor.fleet -> supervisor.model: service_level
supervisor.fleet -> supervisor.model.groups: config_form
supervisor.gateway -> steadlib.server: listener tls
supervisor.gateway -> supervisor.features.gateway: access connection control counts
    lasting_response=streaming_response paths port request_body responses routes=router server views
supervisor.gateway -> supervisor.features.habitat: habitat=gateway
supervisor.gateway -> supervisor.features.metrics: metrics=prometheus
supervisor.gateway.pages -> supervisor.features.events: events=events_page
supervisor.gateway.pages -> supervisor.features.incidents: incidents=incident_lines
supervisor.gateway.pages -> supervisor.features.metrics: figures=graphs
supervisor.gateway.pages -> supervisor.features.pipeline: pipeline=pipeline_page
supervisor.gateway.pages -> supervisor.features.restore: restore=restore_page
supervisor.gateway.pages -> supervisor.features.web_base: context rendering
supervisor.gateway.pages -> supervisor.features.web_ui: actions configuration group hosts live logs
    pages session
supervisor.gossip -> supervisor.gossip: kinds=record_types
supervisor.gossip -> supervisor.gossip.engine: driver
supervisor.gossip -> supervisor.gossip.engine.core: holdings=record_exchange node streams
supervisor.gossip -> supervisor.gossip.keys: identity keyring rotation=key_rotation
supervisor.gossip -> supervisor.gossip.membership: awareness=local_health beliefs=member_state
    detector=failure_detector greetings=join members news=broadcast_queue relay=indirect_ping
    rounds=gossip_rounds speaker=packet_sender suspicion=suspicion_timer
supervisor.gossip -> supervisor.gossip.records: digest facts=fact_tombstones frames=stream_messages
    parcels=push_pull statefile=checksummed_file store=disk_store sync=push_pull
supervisor.gossip -> supervisor.gossip.wire: budget=receive_budget codec replay sockets
supervisor.gossip.discovery -> supervisor.gossip.discovery: sources=all_sources
supervisor.gossip.engine -> supervisor.gossip.engine.core: node record_exchange streams
supervisor.gossip.records -> supervisor.gossip.records: chunks=push_pull
supervisor.groups -> supervisor.model.groups: acknowledgements at_risk capacity census census_cache
    config config_diff facts file_reports files first_sync jobs release_hooks secret_turn=turns
    unhealthy_restart web_routes web_table
supervisor.habitat -> supervisor.features.habitat: former_run=state_import ring_file
supervisor.holder -> steadlib.linux: procfs
supervisor.holder -> supervisor.holder: budget=log_writer cgroup_site=cgroup_setup doorway=server
    keeper=process_table log_rate_limit=log_writer logpipe=log_writer out_of_memory=cgroup
    overseer=supervisor_child rotation=log_rotation succession=upgrade
supervisor.identity -> supervisor.features.clouds.aws: aws=identity
supervisor.identity -> supervisor.ring: frames
supervisor.identity -> supervisor.ring.admission: admission joining secret_permits visitors
supervisor.identity -> supervisor.ring.admission.core: handshake rules tokens
supervisor.journal -> supervisor.base.journal: history json_stderr quotes=redaction writer
supervisor.lease -> supervisor.cluster.lease: driver
supervisor.lease -> supervisor.cluster.lease.core: documents elector_replacement eligibility
    fit=eligibility handover=eligibility leader_view lease sight=leader_view words=documents
supervisor.lifecycle -> supervisor.model.lifecycle: drain events health_counter hook_failures
    job_claim job_runs last_good order overlap port_owner probes processes registration
    release_choice state traffic
supervisor.logs -> supervisor.features.log_forwarding: forwarding journald
supervisor.logs -> supervisor.service.logs: compress line query reader
supervisor.maintenance -> supervisor.cluster.lease: electors
supervisor.maintenance -> supervisor.features.clouds.aws.scaling: auto_scaling refresh_freeze
    warm_pool
supervisor.maintenance -> supervisor.features.doctor: doctor=rules doctor_probes package_checks
supervisor.maintenance -> supervisor.features.drift: drift=rules drift_repair
supervisor.maintenance -> supervisor.features.target_watch: left_targets=stale_target_cleanup
    target_health
supervisor.model.groups -> supervisor.features.private_network: network_cache=tunnel
supervisor.model.groups -> supervisor.model.groups: secret_turn=turns
supervisor.model.messages -> supervisor.features.certificates: certificate=messages
supervisor.model.messages -> supervisor.features.doctor.capabilities: capabilities=messages
supervisor.model.messages -> supervisor.features.incidents: monitoring=messages
supervisor.model.messages -> supervisor.features.restore: restore=messages
supervisor.model.projects -> supervisor.model.backups: backup_state log_state
supervisor.model.projects -> supervisor.features.projects: checks copies
    messages record services
supervisor.model.render -> supervisor.compat: other_version
supervisor.model.render -> supervisor.model.template_rendering: config_fallback config_state
    disclosure hook_names release rendering secret_values secrets templates
supervisor.model.render.core -> supervisor.model.template_rendering.core: binds context inputs
    restart_or_reload
supervisor.model.secrets -> supervisor.model.secrets: certificate_hosts=restrictions
supervisor.model.spec -> supervisor.model.lifecycle: restart_backoff
supervisor.model.template_rendering -> supervisor.compat: other_version
supervisor.model.timeline -> supervisor.features.events: entry_file=recorder
supervisor.model.timeline.core -> supervisor.features.events.core: cli_commands service_changes
    typed_commands=cli_commands
supervisor.monitoring -> supervisor.features: incidents
supervisor.monitoring -> supervisor.features.clouds.aws: event_bridge
supervisor.monitoring -> supervisor.features.events: timeline_recorder=recorder
supervisor.monitoring -> supervisor.features.events.core: document_entries
supervisor.monitoring -> supervisor.features.log_forwarding: cloudwatch log_events
    service_metrics=cloudwatch
supervisor.monitoring -> supervisor.features.notifications: message notifier stored_webhook targets
    webhook
supervisor.monitoring -> supervisor.features.notifications.core: alerts event_sender events
    expiry=events incident_rules
supervisor.monitoring -> supervisor.features.pipeline: release_reporter
supervisor.monitoring -> supervisor.features.pipeline.core: release_report
supervisor.monitoring -> supervisor.features.symptoms: host_watch ring_signs=ring_symptoms
supervisor.monitoring -> supervisor.features.symptoms.core: host_troubles=host_problems
supervisor.monitoring.capabilities -> supervisor.features.doctor.capabilities: firewall=probes
    probes rules
supervisor.monitoring.core -> supervisor.features.events.core: document_entries
supervisor.monitoring.core -> supervisor.features.log_forwarding: service_metrics=cloudwatch
supervisor.monitoring.core -> supervisor.features.notifications.core: alerts chat event_sender
    events expiry=events incident_rules refusal=error_response
supervisor.monitoring.core -> supervisor.features.pipeline.core: release_report
supervisor.monitoring.core -> supervisor.features.symptoms.core: findings
    host_troubles=host_problems incidents
supervisor.monitoring.doctor -> supervisor.features.doctor: doctor_probes package_checks rules
supervisor.monitoring.drift -> supervisor.features.drift: drift_repair rules
supervisor.monitoring.fleet -> supervisor.features.fleet_summary: groups overview
supervisor.monitoring.fleet -> supervisor.features.pipeline.core: pipeline
supervisor.monitoring.fleet -> supervisor.model: service_level
supervisor.monitoring.fleet -> supervisor.model.groups: config_form
supervisor.monitoring.incidents -> supervisor.features.projects: archive_checks
    network_checks=project_checks port_watch=project_watch project_checks project_views
    protection_checks=project_checks
supervisor.monitoring.incidents -> supervisor.features.symptoms: failed_joins=symptom_watch
    finding_watch=symptom_watch host_watch ring_signs=ring_symptoms ring_symptoms service_watch
    unapplied_changes=symptom_watch update_symptoms=ring_symptoms waits
supervisor.monitoring.incidents.core -> supervisor.features.projects.core: network_problems verdict
supervisor.monitoring.incidents.core -> supervisor.features.symptoms.core: findings host_problems
    incidents service_problems
supervisor.monitoring.metrics -> supervisor.features.metrics: counters sampler store
supervisor.monitoring.metrics.core -> supervisor.features.metrics.core: graph
    recent_answers=recent_responses recent_responses rows samples series spans
supervisor.monitoring.notifications -> supervisor.features.notifications: message notifier
    stored_webhook targets webhook
supervisor.monitoring.notifications.core -> supervisor.features.notifications.core: alerts chat
    error_response event_sender events expiry=events incident_rules projects
supervisor.needs -> supervisor.api.backing_services: sharing unbound
supervisor.project -> stead.hosts: connection consent=confirmation protocol ssh survey=preflight
supervisor.project -> stead.project: commit hosts places=local_state up wishes=desired_state
supervisor.project -> stead.hosts.backups: backup_place=backup_location
supervisor.project -> stead.project.configuration: folder=project_directory project_file variables
supervisor.project -> supervisor.features.projects: record
supervisor.project -> supervisor.model.backups: backup_state
supervisor.project.agent -> stead.hosts.agent: channel commands system
supervisor.project.agent -> stead.hosts.backups: databases restic
supervisor.project.agent -> stead.project.agent: main projects
supervisor.project.agent -> stead.project.agent.backup_and_restore: backups
supervisor.project.cli -> stead.project.cli: backup deployer notify operate options settings up
supervisor.project.steps -> stead.hosts: install
supervisor.project.steps -> stead.project.restoring: restore
supervisor.project.steps -> stead.project.steps: application backups build
    needs=backing_services packages removal ring settings web
supervisor.remote -> supervisor.ring.remote_commands: calls client control conversation
    member_stream operators permissions
supervisor.render -> supervisor.compat: other_version
supervisor.render -> supervisor.model.template_rendering: config_fallback config_state disclosure
    hook_names release rendering secret_values secrets templates
supervisor.render -> supervisor.model.template_rendering.core: binds context inputs
    restart_or_reload
supervisor.restore -> supervisor.features.restore: commands=handlers difference driver recorder
supervisor.restore -> supervisor.features.restore.core: document history moment plan
supervisor.ring -> supervisor.compat: older_members
supervisor.ring -> supervisor.features.clouds.aws.join: instances=member_instances
supervisor.ring -> supervisor.ring: lasting=write_retry repeatable=write_retry
supervisor.ring.identity -> supervisor.ring: frames
supervisor.ring.identity -> supervisor.ring.admission: admission joining secret_permits visitors
supervisor.ring.identity.core -> supervisor.ring.admission.core: handshake rules tokens
supervisor.ring.remote -> supervisor.ring.remote_commands: calls client control conversation
    member_stream operators permissions
supervisor.rollout -> supervisor.cluster.rollout: alarm_reader channel_poller driver freeze
    kept_request=queued_request member member_store observed preparation proposer
    request_keeper=request_queue
supervisor.rollout -> supervisor.cluster.rollout.core: alarms channel channel_requests closing
    decide document places=positions progress proposal retry=proposal roster_observer status steps
    target transitions
supervisor.rollout -> supervisor.features.simulate.core: simulation
supervisor.rollout -> supervisor.model.groups: packed_document=packed_rollout
supervisor.secrets -> supervisor.model.secrets: operator_path reader sealed source_rules sources
supervisor.service -> steadlib.schedules: schedule
supervisor.service -> supervisor.model.lifecycle: backoff=restart_backoff checks=health_counter
    drain events health=probes order state update=release_choice
supervisor.service -> supervisor.model.spec: spec
supervisor.service -> supervisor.model.storage: memory=record_store running=record
    specdir=spec_store
supervisor.service -> supervisor.model.template_rendering: configured=config_state
    fallback=config_fallback kit=release render=templates
supervisor.service -> supervisor.model.template_rendering.core: basis=inputs binds
    change=restart_or_reload
supervisor.service -> supervisor.service: failed_start=last_failure host_ports=host_interfaces
    interfaces=part ports=part work=task
supervisor.service -> supervisor.service.auto_rollback: config_rollback=configuration
supervisor.service -> supervisor.service.balancers: balancer=load_balancer load_balancer
    load_balancer_hooks=load_balancer registration=load_balancer
supervisor.service -> supervisor.service.config_files: configuration files=group_files group_files
    reconfigure renewal=reconfigure secrets_in_use
supervisor.service -> supervisor.service.health_checks: health_monitor probe unhealthy_restart
    watch=health_monitor
supervisor.service -> supervisor.service.jobs: job job_scheduler
supervisor.service -> supervisor.service.lifecycle_hooks: hooks init_hook own_hooks=hooks
    release_hook running_init_hooks
supervisor.service -> supervisor.service.run: hook_runner process
supervisor.service -> supervisor.service.zero_downtime: overlap
supervisor.service.balancers.core -> supervisor.features.target_watch.core:
    left_targets=stale_targets stale_targets unhealthy_targets
supervisor.service.depot -> supervisor.service.depot: depot_answers=response_cache
supervisor.service.firewall -> supervisor.features.firewall: driver observation table
supervisor.service.firewall.core -> supervisor.features.firewall.core: clients peers ports
    rejections ruleset
supervisor.service.isolation.core -> supervisor.service.isolation: refused_writes
supervisor.service.logs -> supervisor.features.log_forwarding: forwarding journald
supervisor.service.processes -> supervisor.service.workers: follow=sync process
supervisor.service.run -> supervisor.service.health_checks: probe
supervisor.service.run -> supervisor.service.run: gate=reuseport_filter stop_listening=sockets
supervisor.service.run -> supervisor.service.zero_downtime: memory
supervisor.service.trial -> supervisor.service.auto_rollback: configuration files state
supervisor.spec -> steadlib.schedules: schedule
supervisor.spec -> supervisor.model.lifecycle: restart_backoff
supervisor.spec -> supervisor.model.spec: durations format load_balancer spec update_policy windows
supervisor.storage -> supervisor.model.storage: announced_services new_ring record record_store
    spec_store
supervisor.timeline -> supervisor.features.events: entry_file=recorder
supervisor.timeline -> supervisor.features.events.core: service_changes typed_commands=cli_commands
supervisor.timeline -> supervisor.model.timeline.core: entry own_entries
"""
