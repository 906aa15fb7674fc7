-- Applied at every start and when the configuration changes. Passwords are never logged.
SET log_statement = 'none';
SET log_min_duration_statement = -1;
SET log_min_error_statement = 'panic';
SET synchronous_commit = local; -- no follower can connect before its account exists
SET default_transaction_read_only = off;
SELECT pg_advisory_lock(1); -- the post-run and reconfigure hooks may run concurrently
{{#if cfg.superuser_password}}
ALTER ROLE postgres PASSWORD '{{strReplace cfg.superuser_password "'" "''"}}';
{{else}}
ALTER ROLE postgres PASSWORD NULL;
{{/if}}
{{#if cfg.replication_password}}
SELECT 'CREATE ROLE replication' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'replication') \gexec
ALTER ROLE replication LOGIN REPLICATION PASSWORD '{{cfg.replication_password}}';
GRANT CONNECT ON DATABASE postgres TO replication; -- members compare their positions there
{{/if}}
{{#each cfg.accounts}}
SELECT 'CREATE ROLE "{{@key}}"' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{{@key}}') \gexec
ALTER ROLE "{{@key}}" LOGIN PASSWORD '{{strReplace password "'" "''"}}';
SELECT 'CREATE DATABASE "{{@key}}" OWNER "{{@key}}"' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = '{{@key}}') \gexec
{{/each}}
