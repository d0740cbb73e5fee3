# The first start of Postgres in docker-compose.yml sources this: a self-signed certificate, so that clients can use sslmode=require.
openssl req -x509 -noenc -newkey rsa:2048 -days 3650 -subj /CN=postgres -keyout "$PGDATA/server.key" -out "$PGDATA/server.crt"
chmod 600 "$PGDATA/server.key"
echo 'ssl = on' >>"$PGDATA/postgresql.conf"
