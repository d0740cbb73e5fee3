apiVersion: v2
name: walferry
description: Carries outbox events from Postgres to Kafka, NATS JetStream or RabbitMQ, and loses none
type: application
version: 0.1.0
appVersion: dev
kubeVersion: ">=1.27.0-0"
