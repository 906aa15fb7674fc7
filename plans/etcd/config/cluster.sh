# The hooks read these values from here, because a changed hook would restart the service.
initial_size={{sh cfg.initial_size}}
password={{sh cfg.root_password}}
members= endpoints=
{{#each svc.all_members}}
{{#unless removed}}
members=${members:+$members,}{{member_id}}=http://{{sys.ip}}:{{cfg.peer_port}}
endpoints=${endpoints:+$endpoints,}{{sys.ip}}:{{cfg.port}}
{{/unless}}
{{/each}}

export ETCDCTL_ENDPOINTS="$endpoints"
[ -z "$password" ] || export ETCDCTL_USER="root:$password"
