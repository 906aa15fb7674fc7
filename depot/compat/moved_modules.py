"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
depot -> depot.cli: admin=server cli_install=install cli_origin=origin cli_publish=publish
    cli_uninstall=uninstall
depot -> depot.client: binlink choice=release_choice cli_options=command_options download
    fetch=install install_hook part=part_file records=responses retry transport upload
depot -> depot.server: access admin_socket answers=responses call=request check=verify log publish
    store tokens
depot -> depot.server.api: serve_channels=channel_routes serve_origins=origins
    serve_packages=packages
depot -> depot.server.database: audit catalog schema sortkey=version_sort_key sqlite_reader
    sqlite_writer
depot -> depot.server.delivery: serve_download=downloads
depot -> depot.server.storage: blobs database=sqlite filesystem
depot.cli -> depot.cli: login=account
depot.cli -> depot.client: options=command_options
depot.client -> depot.client: plain_transport=transport redirect=transport update=install
depot.client -> depot.client.signed_channels: channel_trust=follower
depot.client -> steadlib.http: certificate
depot.server -> depot.server: response_cache=app simple_requests=app
depot.server -> depot.server.api: channel_routes channel_state_routes origins packages
depot.server -> depot.server.database: audit catalog schema sqlite_reader sqlite_writer
    version_sort_key
depot.server -> depot.server.delivery: downloads
depot.server -> depot.server.mirror: upstream upstream_offers
depot.server -> depot.server.openid: openid_claims=claims openid_provider=provider
depot.server -> depot.server.storage: blobs disk_space filesystem sqlite
depot.server.connections -> steadlib.server: certificate=tls connection idle_connections
depot.server.direct_downloads -> depot.server.delivery: responses=direct_downloads
depot.server.health -> depot.server.storage: failure last_use=health
depot.server.mirror -> depot.server.mirror: offers=upstream_offers
depot.server.openid -> depot.server.openid: person_claims=claims
depot.server.rights -> depot.server.database: check=permissions
depot.server.storage -> depot.server.storage: last_use=health places=locations ports=interfaces
    pipeline=postgres
depot.server.team -> depot.server.accounts_and_login: accounts admin attempts change=origin_change
    groups invitation_routes login_codes member_routes membership openid_routes passwords
    profile_routes role_rules role_sign_in role_table session_cookie session_routes sign_in
depot.server.trust -> depot.server.api: states=channel_state_routes
depot.server.trust -> depot.server.database: records=trust_records
depot.server.updates -> depot.server.delivery: patches route=updates
depot.server.web -> depot.server.web: audit_file=members places=release_status
"""
