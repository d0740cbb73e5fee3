# Values for the chart beside this file. The Secrets must exist: see docs/guides/install.md.
config:
  databases:
    - name: shop
      dsn_file: /run/secrets/walferry/dsn
      slot: walferry
      publication: walferry
      outbox:
        - table: public.outbox
  kafka:
    brokers: kafka:9092
secrets: [walferry]
init:
  adminDSN: {name: walferry-admin, key: dsn}
