// A module of its own, so that consume does not need the client of NATS.
module github.com/walferry/walferry/consume/natsjs

go 1.26.0

// Users get the release that is required below, which `make set-version` writes.
replace github.com/walferry/walferry/consume => ../

require (
	github.com/nats-io/nats.go v1.56.0
	github.com/walferry/walferry/consume v0.11.0
)

require (
	github.com/klauspost/compress v1.21.0 // indirect
	github.com/nats-io/nkeys v0.4.16 // indirect
	github.com/nats-io/nuid v1.0.1 // indirect
	golang.org/x/crypto v0.57.0 // indirect
	golang.org/x/sys v0.48.0 // indirect
)
