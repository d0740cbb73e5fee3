apiVersion: apps/v1
kind: Deployment
metadata:
  name: debezium
spec:
  template:
    spec:
      containers:
        - name: server
          env:
            - name: PW
              valueFrom:
                secretKeyRef: {name: db, key: password}
            - name: DEBEZIUM_SINK_TYPE
              value: kafka
            - name: DEBEZIUM_SINK_KAFKA_PRODUCER_BOOTSTRAP_SERVERS
              value: a:1
            - name: DEBEZIUM_SINK_KAFKA_PRODUCER_KEY_SERIALIZER
              value: org.apache.kafka.common.serialization.StringSerializer
            - name: DEBEZIUM_SINK_KAFKA_PRODUCER_VALUE_SERIALIZER
              value: org.apache.kafka.common.serialization.StringSerializer
            - name: DEBEZIUM_SOURCE_CONNECTOR_CLASS
              value: io.debezium.connector.postgresql.PostgresConnector
            - name: DEBEZIUM_SOURCE_PLUGIN_NAME
              value: pgoutput
            - name: DEBEZIUM_SOURCE_DATABASE_HOSTNAME
              value: db
            - name: DEBEZIUM_SOURCE_DATABASE_PASSWORD
              value: $(PW)
            - name: DEBEZIUM_SOURCE_TOPIC_PREFIX
              value: shop
            - name: DEBEZIUM_SOURCE_TABLE_INCLUDE_LIST
              value: public.outbox
            - name: DEBEZIUM_TRANSFORMS
              value: outbox
            - name: DEBEZIUM_TRANSFORMS_OUTBOX_TYPE
              value: io.debezium.transforms.outbox.EventRouter
            - name: DEBEZIUM_TRANSFORMS_OUTBOX_ROUTE_TOPIC_REPLACEMENT
              value: $${routedByValue}.events
