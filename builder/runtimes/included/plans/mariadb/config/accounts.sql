-- Applied at every start before the first connection, and when the configuration changes.
SET SESSION sql_mode = 'NO_BACKSLASH_ESCAPES';
-- Hooks and backups log in as the service's user, which can change after the first start.
CREATE USER IF NOT EXISTS '{{pkg.svc_user}}'@'localhost' IDENTIFIED VIA unix_socket;
GRANT ALL PRIVILEGES ON *.* TO '{{pkg.svc_user}}'@'localhost' WITH GRANT OPTION;
-- This table has the accounts that have been listed, so that no other one loses its login.
CREATE TABLE IF NOT EXISTS mysql.stead_accounts (name VARCHAR(128) COLLATE utf8mb4_bin PRIMARY KEY, is_listed BOOL);
UPDATE mysql.stead_accounts SET is_listed = FALSE;
{{#each cfg.accounts}}
REPLACE INTO mysql.stead_accounts VALUES ('{{@key}}', TRUE);
{{/each}}
{{#if cfg.application.user}}
REPLACE INTO mysql.stead_accounts VALUES ('{{cfg.application.user}}', TRUE);
{{/if}}
SET @deleted = (SELECT GROUP_CONCAT('`', name, '`@`%` IDENTIFIED VIA mysql_native_password USING ''invalid''') FROM mysql.stead_accounts WHERE NOT is_listed);
EXECUTE IMMEDIATE IFNULL(CONCAT('ALTER USER IF EXISTS ', @deleted), 'DO 0');
DELETE FROM mysql.stead_accounts WHERE NOT is_listed;
{{#each cfg.accounts}}
CREATE USER IF NOT EXISTS '{{@key}}'@'%' IDENTIFIED BY '{{strReplace password "'" "''"}}';
{{#if (lookup this "second_password")}}
ALTER USER '{{@key}}'@'%' IDENTIFIED VIA mysql_native_password USING PASSWORD('{{strReplace password "'" "''"}}') OR mysql_native_password USING PASSWORD('{{strReplace second_password "'" "''"}}');
{{else}}
ALTER USER '{{@key}}'@'%' IDENTIFIED BY '{{strReplace password "'" "''"}}';
{{/if}}
{{!-- A grant becomes a comment if an account's `database` key reserves the same database. --}}
{{#if (lookup this "role")}}
{{#unless (lookup (lookup @root.cfg.accounts role) "database")}}
{{#each @root.cfg.accounts}}{{#if (eq (lookup this "database") ../role)}}-- {{/if}}{{/each}}GRANT ALL PRIVILEGES ON `{{strReplace role "_" "\\_"}}`.* TO '{{@key}}'@'%';
{{/unless}}
{{else if (not (lookup this "database"))}}
CREATE DATABASE IF NOT EXISTS `{{@key}}`;
{{#each @root.cfg.accounts}}{{#if (eq (lookup this "database") @../key)}}-- {{/if}}{{/each}}GRANT ALL PRIVILEGES ON `{{strReplace @key "_" "\\_"}}`.* TO '{{@key}}'@'%';
{{/if}}
{{/each}}
{{#if (and cfg.application.user (lookup (lookup cfg.accounts "app") "password"))}}
CREATE USER IF NOT EXISTS '{{cfg.application.user}}'@'%' IDENTIFIED BY '{{#if (eq cfg.application.login "generated")}}{{strReplace cfg.accounts.app.password "'" "''"}}{{else}}{{strReplace cfg.application.literal "'" "''"}}{{/if}}';
{{#if (and (eq cfg.application.login "generated") (lookup cfg.accounts.app "second_password"))}}
ALTER USER '{{cfg.application.user}}'@'%' IDENTIFIED VIA mysql_native_password USING PASSWORD('{{strReplace cfg.accounts.app.password "'" "''"}}') OR mysql_native_password USING PASSWORD('{{strReplace cfg.accounts.app.second_password "'" "''"}}');
{{else}}
ALTER USER '{{cfg.application.user}}'@'%' IDENTIFIED BY '{{#if (eq cfg.application.login "generated")}}{{strReplace cfg.accounts.app.password "'" "''"}}{{else}}{{strReplace cfg.application.literal "'" "''"}}{{/if}}';
{{/if}}
CREATE DATABASE IF NOT EXISTS `{{cfg.application.database}}`;
{{#each cfg.accounts}}{{#if (and (eq (lookup this "database") @root.cfg.application.database) (ne @root.cfg.application.user "root"))}}-- {{/if}}{{/each}}GRANT ALL PRIVILEGES ON {{#if (eq cfg.application.user "root")}}*{{else}}`{{strReplace cfg.application.database "_" "\\_"}}`{{/if}}.* TO '{{cfg.application.user}}'@'%';
{{/if}}
{{#each cfg.accounts}}
{{#if (lookup this "database")}}
-- A database belongs to the accounts that have privileges on it. The database of another account
-- stays as it is, and the health check reports it.
SET @pattern = '{{strReplace database "_" "\\_"}}';
SET @is_owner = (SELECT COUNT(*) = 0 OR SUM(User = '{{@key}}') > 0 FROM mysql.db WHERE Db IN (@pattern, '{{database}}'));
CREATE DATABASE IF NOT EXISTS `{{database}}`;
EXECUTE IMMEDIATE IF(@is_owner, CONCAT('GRANT ALL PRIVILEGES ON `', @pattern, '`.* TO `{{@key}}`@`%`'), 'DO 0');
{{#each @root.cfg.accounts}}
{{#if (eq (lookup this "role") @../key)}}
EXECUTE IMMEDIATE IF(@is_owner, CONCAT('GRANT ALL PRIVILEGES ON `', @pattern, '`.* TO `{{@key}}`@`%`'), 'DO 0');
{{else if (lookup this "role")}}
SET @had_role = (SELECT COUNT(*) > 0 FROM mysql.db WHERE Db = @pattern AND User = '{{@key}}' AND Host = '%');
EXECUTE IMMEDIATE IF(@is_owner AND @had_role, CONCAT('REVOKE ALL PRIVILEGES ON `', @pattern, '`.* FROM `{{@key}}`@`%`'), 'DO 0');
{{/if}}
{{/each}}
{{/if}}
{{/each}}
