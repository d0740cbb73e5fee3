-- In docker-compose.yml, walferry's role runs every command: find and reconcile read the outbox, and prune deletes from it.
-- The table does not exist yet. docs/reference/permissions.md has the least permissions of each command.
\connect shop
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, DELETE ON TABLES TO walferry;
