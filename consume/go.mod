// A module of its own, so that a service that imports it gets the Kafka client and nothing else.
module github.com/walferry/walferry/consume

go 1.26.0

require (
	github.com/twmb/franz-go v1.22.6
	github.com/twmb/franz-go/pkg/kmsg v1.15.3
)

require (
	github.com/klauspost/compress v1.21.0 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
)
