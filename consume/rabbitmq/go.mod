// A module of its own, so that consume does not need the client of RabbitMQ.
module github.com/walferry/walferry/consume/rabbitmq

go 1.26.0

// Users get the version of consume that is required below. Raise it with each change of consume/internal that this module needs.
replace github.com/walferry/walferry/consume => ../

require (
	github.com/rabbitmq/amqp091-go v1.17.0
	github.com/walferry/walferry/consume v0.0.0-20261227073940-11cfeff7c7c9
)
