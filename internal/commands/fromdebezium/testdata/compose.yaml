x-login: &login
  CONNECT_PRODUCER_SECURITY_PROTOCOL: SASL_SSL
  CONNECT_PRODUCER_SASL_MECHANISM: SCRAM-SHA-512
  CONNECT_PRODUCER_SASL_JAAS_CONFIG: >
    org.apache.kafka.common.security.scram.ScramLoginModule required
    username="me" password="${KAFKA_PASSWORD}";
services:
  app:
    environment:
      - BOOTSTRAP_SERVERS=other:9
  connect:
    image: confluentinc/cp-kafka-connect
    ports: ["8083:8083"]
    environment:
      <<: *login
      CONNECT_BOOTSTRAP_SERVERS: a:1,b:2
      CONNECT_CONFIG_STORAGE_TOPIC: configs
      CONNECT_KEY_CONVERTER: org.apache.kafka.connect.storage.StringConverter
      CONNECT_VALUE_CONVERTER: org.apache.kafka.connect.json.JsonConverter
      CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE: "false"
