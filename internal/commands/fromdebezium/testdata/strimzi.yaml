# A worker, and two of its connectors.
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnect
metadata:
  name: connect
spec:
  bootstrapServers: a:1,b:2
  tls:
    trustedCertificates: []
  authentication:
    type: scram-sha-512
    username: me
    passwordSecret: {secretName: me, password: password}
  config:
    key.converter: org.apache.kafka.connect.storage.StringConverter
    value.converter.schemas.enable: false
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnector
metadata:
  name: archive
spec:
  class: org.apache.kafka.connect.file.FileStreamSinkConnector
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnector
metadata:
  name: orders
spec:
  class: io.debezium.connector.postgresql.PostgresConnector
  tasksMax: 1
  config:
    plugin.name: pgoutput
    database.hostname: db
    database.port: 6432
    database.dbname: shop
    database.password: "hunter2"
    topic.prefix: shop
    table.include.list: public\.outbox    # a regular expression
    transforms: outbox
    transforms.outbox.type: io.debezium.transforms.outbox.EventRouter
    transforms.outbox.route.topic.replacement: ${routedByValue}.events
    transforms.outbox.table.expand.json.payload: true
