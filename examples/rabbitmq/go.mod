module github.com/walferry/walferry/examples/rabbitmq

go 1.26.0

replace (
	github.com/walferry/walferry => ../../
	github.com/walferry/walferry/consume => ../../consume
	github.com/walferry/walferry/consume/rabbitmq => ../../consume/rabbitmq
	github.com/walferry/walferry/inbox => ../../inbox
)

require (
	github.com/jackc/pgx/v5 v5.12.0
	github.com/rabbitmq/amqp091-go v1.17.0
	github.com/walferry/walferry v0.0.0
	github.com/walferry/walferry/consume v0.0.0
	github.com/walferry/walferry/consume/rabbitmq v0.0.0
	github.com/walferry/walferry/inbox v0.0.0
)

require (
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.3 // indirect
	github.com/klauspost/compress v1.20.3 // indirect
	github.com/pierrec/lz4/v4 v4.1.33 // indirect
	github.com/twmb/franz-go v1.22.2 // indirect
	github.com/twmb/franz-go/pkg/kmsg v1.15.0 // indirect
	github.com/xi2/xz v0.0.0-20171230120015-48954b6210f8 // indirect
	golang.org/x/sync v0.24.0 // indirect
	golang.org/x/text v0.42.0 // indirect
)
