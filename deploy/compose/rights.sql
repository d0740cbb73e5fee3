-- In docker-compose.yml, walferry's role runs every command: find and reconcile read the outbox, and prune deletes from it.
-- The table does not exist yet. docs/guides/security.md has the least rights of each command.
\connect shop
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, DELETE ON TABLES TO walferry;
