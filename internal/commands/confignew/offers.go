package confignew

import "github.com/walferry/walferry/internal/config"

// An offer is a usual first edit, as a comment that works without its "# ". It must not be an active key, because scripts append their own.
// Offers are in block style, where ${NAME} needs no quotes.

// brokerOffers follow the address of a broker. The key is File.sink.
var brokerOffers = map[string]string{
	"": `  # tls:
  #   enabled: true
  #   ca_file: ca.pem # only for a private CA
  # sasl:
  #   mechanism: SCRAM-SHA-512 # or SCRAM-SHA-256, or PLAIN
  #   username: walferry
  #   password: ${KAFKA_PASSWORD} # from the environment
  # topics:
  #   partitions: 6 # of new topics; Kafka's default is 1
`,
	"nats": `    # tls:
    #   enabled: true
    #   ca_file: ca.pem # only for a private CA
    # username: walferry
    # password: ${NATS_PASSWORD} # from the environment
`,
	"rabbitmq": "    # ca_file: ca.pem # for a private CA; TLS and the login are in the URL: amqps://USER:${PASSWORD}@HOST\n",
}

// keepOffer is empty where keep would be refused, or may delete nothing. Like the audit, it needs the age of each row.
func (f *File) keepOffer() string {
	if f.stateless() || f.Progress.By == config.ByDelete || f.noAudit != "" {
		return ""
	}
	return "    # keep: 7d # delete delivered rows at this age; by default they stay\n"
}

// poisonOffer is empty if there is no store for dead letters.
func (f *File) poisonOffer() string {
	if f.stateless() {
		return ""
	}
	return "        # on_poison: dead_letter # by default, a bad row halts all events\n"
}
