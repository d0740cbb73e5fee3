#!/usr/bin/env bash
# Debezium 3.6.0.Final with PostgreSQL 18.6: change events have values that are nowhere in the database.
#
# Expected: a column's default arrives complete, and an interval of whole microseconds arrives exactly.
# Happens: DEFAULT 'it''s' is cut at the apostrophe, and JsonConverter writes the rest, "it", for NULL. The interval
# 1.000001 seconds arrives as 1000000 microseconds. Output seen: "after":{"id":1,"note":"it","took":1000000}
# Why it matters: a consumer that compares events with the table finds differences, and nothing reports an error.
. "$(dirname "$0")/lib.sh"
PGPORT=$(python3 -c 'import socket; s = socket.create_server(("127.0.0.1", 0)); print(s.getsockname()[1])')
export PGPORT
start_postgres 18.6 -c listen_addresses=127.0.0.1
cat >"$dir/pom.xml" <<'XML'
<project><modelVersion>4.0.0</modelVersion><groupId>a</groupId><artifactId>a</artifactId><version>0</version><dependencies>
<dependency><groupId>io.debezium</groupId><artifactId>debezium-embedded</artifactId><version>3.6.0.Final</version></dependency>
<dependency><groupId>io.debezium</groupId><artifactId>debezium-connector-postgres</artifactId><version>3.6.0.Final</version></dependency>
</dependencies></project>
XML
download copy-dependencies -f "$dir/pom.xml" -DoutputDirectory="$dir/lib"
cat >"$dir/Show.java" <<'JAVA'
public class Show {
  public static void main(String[] args) throws Exception {
    var sql = java.sql.DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + args[0] + "/postgres?user=postgres").createStatement();
    sql.execute("CREATE TABLE t (id int PRIMARY KEY, note text DEFAULT 'it''s', took interval); CREATE PUBLICATION dbz_publication FOR ALL TABLES");
    sql.execute("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')");
    sql.execute("INSERT INTO t VALUES (1, NULL, '1.000001 seconds')");
    var settings = new java.util.Properties();
    settings.load(new java.io.StringReader("""
        name=a
        topic.prefix=a
        connector.class=io.debezium.connector.postgresql.PostgresConnector
        offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore
        plugin.name=pgoutput
        snapshot.mode=no_data
        database.hostname=127.0.0.1
        database.user=postgres
        database.dbname=postgres
        database.port=""" + args[0]));
    io.debezium.engine.DebeziumEngine.create(io.debezium.engine.format.Json.class).using(settings).notifying(event -> {
      System.out.println(event.value());
      Runtime.getRuntime().halt(0);
    }).using((ok, message, error) -> System.err.println(message)).build().run();
  }
}
JAVA
seen=$(timeout 180 java -cp "$dir/lib/*" "$dir/Show.java" "$PGPORT" | grep -o '"after":{[^}]*}')
echo "$seen"
[ "$seen" = '"after":{"id":1,"note":"it","took":1000000}' ] || { echo "CHANGED: Debezium sends other values"; exit 1; }
