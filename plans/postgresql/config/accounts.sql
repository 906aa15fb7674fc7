-- Applied at every start and when the configuration changes. Passwords are never logged.
SET log_statement = 'none';
SET log_min_duration_statement = -1;
SET log_min_error_statement = 'panic';
SET client_min_messages = warning;
SET synchronous_commit = local; -- no follower can connect before its account exists
SET default_transaction_read_only = off;
SELECT pg_advisory_lock(1); -- the post-run and reconfigure hooks may run concurrently
{{#if cfg.superuser_password}}
ALTER ROLE postgres PASSWORD '{{strReplace cfg.superuser_password "'" "''"}}';
{{else}}
{{#if (ne cfg.application.user "postgres")}}
ALTER ROLE postgres PASSWORD NULL;
{{/if}}
{{/if}}
{{#if cfg.replication_password}}
SELECT 'CREATE ROLE replication' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'replication') \gexec
ALTER ROLE replication LOGIN REPLICATION PASSWORD '{{cfg.replication_password}}';
GRANT CONNECT ON DATABASE postgres TO replication; -- members compare their positions there
GRANT pg_read_all_stats TO replication; -- for the size of the databases
GRANT EXECUTE ON FUNCTION pg_ls_waldir() TO replication;
{{/if}}
{{#each cfg.accounts}}
SELECT 'CREATE ROLE "{{@key}}"' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{{@key}}') \gexec
{{#if (lookup this "password")}}
ALTER ROLE "{{@key}}" {{#if (lookup this "disabled")}}NOLOGIN{{else}}LOGIN{{/if}} PASSWORD '{{strReplace password "'" "''"}}';
{{else}}
ALTER ROLE "{{@key}}" NOLOGIN PASSWORD NULL;
{{/if}}
{{#unless (or (lookup this "role") (lookup this "database"))}}
SELECT 'CREATE DATABASE "{{@key}}" OWNER "{{@key}}"' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = '{{@key}}') \gexec
{{/unless}}
{{/each}}
{{#if (and cfg.application.user (lookup (lookup cfg.accounts "app") "password"))}}
SELECT 'CREATE ROLE "{{cfg.application.user}}"' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{{cfg.application.user}}') \gexec
ALTER ROLE "{{cfg.application.user}}" LOGIN CREATEDB PASSWORD '{{#if (eq cfg.application.login "literal")}}{{strReplace cfg.application.literal "'" "''"}}{{else}}{{strReplace cfg.accounts.app.password "'" "''"}}{{/if}}';
SELECT 'CREATE DATABASE "{{cfg.application.database}}"' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = '{{cfg.application.database}}') \gexec
{{#each cfg.accounts}}
{{#if (eq (lookup this "database") @root.cfg.application.database)}}
SELECT pg_get_userbyid(datdba) <> '{{@key}}' AS is_available FROM pg_database WHERE datname = '{{database}}' \gset
\if :is_available
{{/if}}
{{/each}}
ALTER DATABASE "{{cfg.application.database}}" OWNER TO "{{cfg.application.user}}";
{{#each cfg.accounts}}
{{#if (eq (lookup this "database") @root.cfg.application.database)}}
\endif
{{/if}}
{{/each}}
{{/if}}
-- stead.account marks the accounts that have been listed, so that no other one loses its login.
SELECT format(CASE WHEN is_listed THEN 'ALTER ROLE %I SET stead.account = true'
    ELSE 'ALTER ROLE %1$I NOLOGIN PASSWORD NULL; ALTER ROLE %1$I RESET stead.account' END, rolname)
  FROM pg_roles, LATERAL (SELECT
    rolname IN ({{#each cfg.accounts}}'{{@key}}', {{/each}}'{{cfg.application.user}}') AS is_listed,
    coalesce('stead.account=true' = ANY (rolconfig), false) AS is_marked) account
  WHERE is_listed <> is_marked AND rolname <> 'postgres' \gexec
{{#each cfg.accounts}}
{{#if (lookup this "database")}}
-- The database of another owner stays as it is, and the health check reports it.
SELECT 'CREATE DATABASE "{{database}}" OWNER "{{@key}}"' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = '{{database}}') \gexec
SELECT 'REVOKE ALL ON DATABASE "{{database}}" FROM PUBLIC' FROM pg_database WHERE datname = '{{database}}' AND pg_get_userbyid(datdba) = '{{@key}}' \gexec
{{/if}}
{{/each}}
-- stead.role records the membership that this file has granted, so that it revokes no other one.
BEGIN;
{{#each cfg.accounts}}
SELECT format('REVOKE %I FROM %2$I; ALTER ROLE %2$I RESET role; ALTER ROLE %2$I RESET stead.role', granted.rolname, account.rolname)
  FROM pg_roles account, pg_roles granted
  WHERE account.rolname = '{{@key}}' AND 'stead.role=' || granted.rolname = ANY (account.rolconfig) \gexec
{{#if (lookup this "role")}}
GRANT "{{role}}" TO "{{@key}}";
ALTER ROLE "{{@key}}" SET role = '{{role}}';
ALTER ROLE "{{@key}}" SET stead.role = '{{role}}';
{{/if}}
{{/each}}
-- A fleet's clients use the login ROLE_rotation while the password of ROLE changes. It gets the
-- settings of that role, such as its search_path, which membership does not pass on.
DO $$
DECLARE
  login record;
BEGIN
  FOR login IN SELECT interim.oid, interim.rolname, owner.oid AS owner_oid FROM pg_roles interim, pg_roles owner
    WHERE interim.rolname = left(owner.rolname, 54) || '_rotation' AND 'stead.role=' || owner.rolname = ANY (interim.rolconfig)
  LOOP
    DELETE FROM pg_db_role_setting WHERE setrole = login.oid AND setdatabase <> 0;
    INSERT INTO pg_db_role_setting
      SELECT setdatabase, login.oid, setconfig FROM pg_db_role_setting WHERE setrole = login.owner_oid AND setdatabase <> 0;
    UPDATE pg_db_role_setting SET setconfig = ARRAY(
      SELECT item FROM unnest(setconfig) item WHERE item ~ '^(role|stead\.\w+)='
      UNION ALL SELECT item FROM pg_roles, unnest(rolconfig) item WHERE oid = login.owner_oid AND item !~ '^stead\.\w+='
    ) WHERE setrole = login.oid AND setdatabase = 0;
  END LOOP;
END $$;
COMMIT;
{{#each cfg.accounts}}
{{#if (lookup this "database")}}
-- PostgreSQL checks the privilege only when a client connects.
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
  WHERE datname = '{{database}}' AND backend_type = 'client backend' AND NOT has_database_privilege(usesysid, datid, 'CONNECT');
{{/if}}
{{/each}}
