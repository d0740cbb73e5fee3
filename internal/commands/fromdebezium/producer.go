package fromdebezium

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/config"
)

var (
	jaasOption = regexp.MustCompile(`\b(\w+)\s*=\s*(?:"([^"\\]*)"|'([^'\\]*)')`)
	// notInAddress matches what Kafka's client ignores in a list of brokers: protocols, spaces and a last comma.
	notInAddress = regexp.MustCompile(`\b[\w.%-]+://|\s|,\s*$`)
)

// kafka translates the settings of the connector's producer, except for its certificates.
func (im *importer) kafka(brokers string) (kafka section) {
	own := im.take("producer.bootstrap.servers")
	brokers = im.expand("kafka.brokers", cmp.Or(brokers, own, "${KAFKA_BROKERS}"), "x:9092")
	kafka.set("brokers", notInAddress.ReplaceAllString(brokers, ""))
	kafka = append(kafka, yaml.MapItem{Key: "position_header", Value: ""})
	codec := im.value("producer.compression.type", "none")
	compresses := codec != "none" && codec != ""
	if compresses {
		kafka.set("compression", codec)
	}
	kafka = append(kafka, im.sizes(compresses)...)
	kafka.set("topics", im.topics())
	protocol := strings.ToUpper(im.take("producer.security.protocol"))
	if strings.Contains(protocol, "$") {
		im.differsf("security.protocol is a placeholder: set kafka.tls and kafka.sasl yourself")
		return kafka
	}
	im.usesTLS = strings.HasSuffix(protocol, "SSL")
	kafka.set("tls", section{{Key: "enabled", Value: im.usesTLS}})
	mechanism := im.take("producer.sasl.mechanism")
	if strings.HasPrefix(protocol, "SASL") {
		kafka.set("sasl", im.sasl(mechanism))
	}
	return kafka
}

// delivery returns exactly_once if Kafka Connect runs the connector in transactions, and otherwise "". The worker decides that for all of
// its connectors. A connector that requires it cannot be created on any other worker.
func (im *importer) delivery() string {
	if im.server {
		return ""
	}
	const ofWorker = "exactly.once.source.support"
	isRequired := strings.EqualFold(im.take("exactly.once.support"), "required")
	im.take(ofWorker, "transaction.boundary")
	switch support := strings.ToLower(im.worker[ofWorker].value); {
	case support == "enabled", isRequired && (im.worker == nil || strings.Contains(support, "$")):
		return "exactly_once"
	case strings.Contains(support, "$"):
		im.differsf("%s is a placeholder: if its value is enabled, set delivery: exactly_once", ofWorker)
	case isRequired:
		im.differsf("exactly.once.support is required, but the worker has not enabled %s: walferry delivers at least once, as that worker does", ofWorker)
	}
	return ""
}

// sizes returns the limits with which walferry takes the records that the producer takes.
func (im *importer) sizes(compresses bool) (sizes section) {
	const (
		key           = "producer.max.request.size"
		ofProducer    = 1 << 20 // the default
		room          = 4 << 10 // for the overhead of a batch, as in the default of max_record
		largest       = 64 << 20
		buffered      = 8 << 20
		bufferRecords = 4
	)
	request, err := strconv.ParseInt(im.settings[key], 10, 64)
	if err != nil || request < 2*room { // the advice reports it
		return nil
	}
	im.take(key)
	if request == ofProducer {
		return nil
	}
	if request > ofProducer && compresses && im.tolerant {
		im.differsf("with on_poison: dead_letter, an event that fits its topic only when it is compressed becomes a dead letter: " +
			"raise max.message.bytes of the topics to max.request.size, or remove on_poison")
	}
	record := (request - room) &^ (1<<10 - 1) // in whole KiB
	if record > largest {
		record = largest
		im.notef("max.request.size is above walferry's limit for kafka.max_record: an event of more than %v is a poison event", config.Size(largest))
	}
	sizes.set("max_record", config.Size(record).String())
	if needed := bufferRecords * record; needed > buffered {
		sizes.set("max_buffered", config.Size(needed).String())
	}
	return sizes
}

// topics lets walferry create topics only if they become as Kafka Connect would create them.
func (im *importer) topics() (topics section) {
	for _, key := range []string{"partitions", "replication.factor"} {
		if value := im.value("topic.creation.default."+key, "1"); value != "-1" {
			topics.set(strings.ReplaceAll(key, ".", "_"), value)
		}
	}
	if im.settings["topic.creation.default.cleanup.policy"] == "delete" { // Kafka's own default
		im.take("topic.creation.default.cleanup.policy")
	}
	creates := !strings.EqualFold(im.settings["topic.creation.enable"], "false")
	for key := range im.names {
		isOption := strings.HasPrefix(key, "topic.creation.") && key != "topic.creation.enable"
		if isOption && im.settings[key] != "" {
			creates = false
		}
	}
	if enable := im.settings["topic.creation.enable"]; strings.Contains(enable, "$") {
		im.differsf("%s is a placeholder: if its value is false, set kafka.topics.create: false", im.names["topic.creation.enable"])
		im.take("topic.creation.enable")
	}
	if !creates {
		topics.set("create", false)
	}
	return topics
}

func (im *importer) sasl(mechanism string) (sasl section) {
	const tokenURL = "producer.sasl.oauthbearer.token.endpoint.url"
	login := map[string]string{}
	jaas := im.take("producer.sasl.jaas.config")
	for _, option := range jaasOption.FindAllStringSubmatch(jaas, -1) {
		login[option[1]] = option[2] + option[3]
	}
	sasl.set("mechanism", mechanism)
	switch {
	case mechanism == "PLAIN" || strings.HasPrefix(mechanism, "SCRAM-"):
		for _, key := range []string{"username", "password"} {
			sasl.set(key, im.expand("kafka."+key, cmp.Or(login[key], "${KAFKA_"+strings.ToUpper(key)+"}"), "x"))
		}
	case mechanism == config.MSKIAM:
		if strings.Contains(jaas, "awsRoleArn") || strings.Contains(jaas, "awsProfileName") {
			im.differsf("sasl.jaas.config names a role or a profile of AWS: give it to walferry through AWS's own variables")
		}
	case mechanism == config.OAuthBearer && strings.HasPrefix(im.settings[tokenURL], "https://") && login["clientId"] != "":
		var oauth, parameters section
		oauth.set("token_url", im.value(tokenURL, "x"))
		oauth.set("client_id", im.expand("kafka.client.id", login["clientId"], "x"))
		oauth.set("client_secret", im.expand("kafka.client.secret", "${KAFKA_CLIENT_SECRET}", "x"))
		parameters.set("scope", im.expand("kafka.scope", login["scope"], "x"))
		oauth.set("parameters", parameters)
		oauth.set("extensions", im.extensions(login))
		sasl.set("oauth", oauth)
	default:
		im.differsf("sasl.mechanism cannot be imported with these settings: set kafka.sasl yourself")
		return nil
	}
	return sasl
}

// extensions returns the options of a login with OAuth that go to the brokers.
func (im *importer) extensions(login map[string]string) (extensions section) {
	for _, option := range slices.Sorted(maps.Keys(login)) {
		if name, ok := strings.CutPrefix(option, "extension_"); ok {
			extensions.set(name, im.expand("kafka."+option, login[option], "x"))
		}
	}
	return extensions
}
