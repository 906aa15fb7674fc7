-- Applied at every start before the first connection, and when the configuration changes.
SET SESSION sql_mode = 'NO_BACKSLASH_ESCAPES';
-- Hooks and backups log in as the service's user, which can change after the first start.
CREATE USER IF NOT EXISTS '{{pkg.svc_user}}'@'localhost' IDENTIFIED VIA unix_socket;
GRANT ALL PRIVILEGES ON *.* TO '{{pkg.svc_user}}'@'localhost' WITH GRANT OPTION;
{{#each cfg.accounts}}
CREATE USER IF NOT EXISTS '{{@key}}'@'%' IDENTIFIED BY '{{strReplace password "'" "''"}}';
ALTER USER '{{@key}}'@'%' IDENTIFIED BY '{{strReplace password "'" "''"}}';
{{#if (lookup this "role")}}
GRANT ALL PRIVILEGES ON `{{strReplace role "_" "\\_"}}`.* TO '{{@key}}'@'%';
{{else}}
CREATE DATABASE IF NOT EXISTS `{{@key}}`;
GRANT ALL PRIVILEGES ON `{{strReplace @key "_" "\\_"}}`.* TO '{{@key}}'@'%';
{{/if}}
{{/each}}
{{#if (and cfg.application.user (lookup (lookup cfg.accounts "app") "password"))}}
CREATE USER IF NOT EXISTS '{{cfg.application.user}}'@'%' IDENTIFIED BY '{{#if (eq cfg.application.login "generated")}}{{strReplace cfg.accounts.app.password "'" "''"}}{{else}}{{strReplace cfg.application.literal "'" "''"}}{{/if}}';
ALTER USER '{{cfg.application.user}}'@'%' IDENTIFIED BY '{{#if (eq cfg.application.login "generated")}}{{strReplace cfg.accounts.app.password "'" "''"}}{{else}}{{strReplace cfg.application.literal "'" "''"}}{{/if}}';
CREATE DATABASE IF NOT EXISTS `{{cfg.application.database}}`;
GRANT ALL PRIVILEGES ON {{#if (eq cfg.application.user "root")}}*{{else}}`{{strReplace cfg.application.database "_" "\\_"}}`{{/if}}.* TO '{{cfg.application.user}}'@'%';
{{/if}}
