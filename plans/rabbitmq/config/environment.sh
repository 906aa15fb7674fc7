export HOME={{sh pkg.svc_data_path}} # Erlang reads its cookie from there.
export RABBITMQ_NODENAME=rabbit-{{sys.member_id}}@{{sys.ip}} RABBITMQ_USE_LONGNAME=true
export RABBITMQ_CONFIG_FILE={{sh pkg.svc_config_path}}/rabbitmq.conf
export RABBITMQ_ENABLED_PLUGINS_FILE={{sh pkg.svc_config_path}}/enabled_plugins
export RABBITMQ_MNESIA_BASE="$HOME" RABBITMQ_MNESIA_DIR="$HOME/node" RABBITMQ_LOG_BASE={{sh pkg.svc_var_path}}
export LC_ALL=C.UTF-8 RABBITMQ_CTL_ERL_ARGS="+sbwt none +sbwtdcpu none +sbwtdio none" # No busy waiting

# The hooks read these values from here, because a changed hook would restart the service.
bootstrap={{#if cfg.bootstrap}}true{{else}}false{{/if}}
addresses="{{#each svc.all_members}}{{#unless removed}} {{sys.ip}}:{{cfg.port}}{{/unless}}{{/each}}"
cookie={{sh cfg.cookie}}
password={{sh cfg.admin_password}}
