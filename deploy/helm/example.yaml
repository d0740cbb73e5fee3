# Values for the chart beside this file. The Secrets must exist: see walferry/README.md.
config:
  databases:
    - name: shop
      dsn_file: /run/secrets/walferry/dsn
      slot: walferry
      publication: walferry
      audit: true
      keep: 7d # delete delivered rows at this age; without it, they stay
      outbox:
        - table: public.outbox
          topic: outbox.event.{aggregatetype}
          headers: {eventType: type}
          time_column: walferry_order # the age of a row; init gives a new table this column and its index
      retain: # WAL that Postgres keeps for `walferry replay`, in the slot walferry_retain
        max_bytes: 1GiB
        max_age: 24h
  kafka:
    brokers: kafka:9092
secrets: [walferry]
init:
  adminDSN: {name: walferry-admin, key: dsn}
