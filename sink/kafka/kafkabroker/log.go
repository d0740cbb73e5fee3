package kafkabroker

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// kafkaLogger logs the Kafka client's warnings. While the brokers are not acknowledging records, it also scans the client's debug log for the reason.
// The client keeps retrying and reports the reason nowhere else.
type kafkaLogger struct {
	log     zerolog.Logger
	waiting zerolog.Logger // rate-limited logger for warnings about unreachable brokers
	stalled atomic.Bool    // the brokers are not acknowledging, so debug messages are scanned for the reason

	mu        sync.Mutex // guards the following
	reason    string
	throttled time.Time // when the brokers' latest quota throttle ends
}

const (
	warnEvery = time.Minute
	// longThrottle is the threshold above which a broker's quota throttle is reported even though events are still being acknowledged.
	longThrottle = 5 * time.Second
)

// newKafkaLogger returns a logger that rate-limits warnings, because the client logs one for each attempt to connect. All clients of a bridge share
// one logger, because each session has new clients.
func newKafkaLogger(log zerolog.Logger) *kafkaLogger {
	log = log.With().Str("component", "kafka").Logger()
	return &kafkaLogger{
		log:     log.Sample(&zerolog.LevelSampler{WarnSampler: &zerolog.BurstSampler{Burst: 5, Period: warnEvery}}),
		waiting: log.Sample(&zerolog.BurstSampler{Burst: 1, Period: warnEvery}),
	}
}

// Level implements kgo.Logger.
func (l *kafkaLogger) Level() kgo.LogLevel {
	if l.log.GetLevel() <= zerolog.DebugLevel || l.stalled.Load() {
		return kgo.LogLevelDebug
	}
	return kgo.LogLevelWarn
}

// Log implements kgo.Logger.
func (l *kafkaLogger) Log(level kgo.LogLevel, msg string, keyvals ...any) {
	if l.stalled.Load() {
		if reason := explain(msg, keyvals); reason != "" {
			l.mu.Lock()
			l.reason = reason
			l.mu.Unlock()
		}
	}
	if msg == noConnection && level <= kgo.LogLevelWarn {
		l.waiting.Warn().Fields(keyvals).Msg("a Kafka broker cannot be reached, trying again")
		return
	}
	to := zerolog.DebugLevel
	if level <= kgo.LogLevelWarn && msg != noLeader { // the bridge reports a leaderless partition itself
		to = zerolog.WarnLevel
	}
	l.log.WithLevel(to).Fields(keyvals).Msg(msg)
}

// Log messages of kgo that kafkaLogger recognizes.
const (
	// noConnection is kgo's log message for a failed connection attempt. Its fields hold the address and the error.
	noConnection = "unable to open connection to broker"
	// noAnswer begins kgo's log messages for a connection that ends before a response.
	noAnswer = "read from broker errored"
	// noLeader is kgo's log message for a partition that has buffered records but no known leader.
	noLeader = "produce partition load error, bumping error count on first stored batch"
)

// explain extracts from a kgo log line why the brokers are not acknowledging, or returns "". It recognizes leaderless partitions, failed connections,
// and produce results such as "orders[0{retrying@-1,1(NOT_ENOUGH_REPLICAS: …)}]".
func explain(msg string, keyvals []any) string {
	values := map[any]any{}
	for i := 0; i+1 < len(keyvals); i += 2 {
		values[keyvals[i]] = keyvals[i+1]
	}
	switch msg {
	case "produced":
		return refusedPartition(fmt.Sprint(values["to"]))
	case noLeader:
		if err, _ := values["err"].(error); errors.Is(err, kerr.LeaderNotAvailable) {
			return leaderless(values["topic"], values["partition"], fmt.Sprint(values["broker"]))
		}
	case noConnection:
		return fmt.Sprintf("broker %v: %v", values["addr"], values["err"])
	}
	if err, _ := values["err"].(error); strings.HasPrefix(msg, noAnswer) && values["req"] == "Produce" && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) {
		return fmt.Sprintf("broker %v hangs up after requests with records: if the service limits their size, set kafka.max_request", values["addr"])
	}
	return ""
}

var producedPartition = regexp.MustCompile(`(?:([\w.-]+)\[)?(\d+)\{(?:[^}(]*\(([A-Z_]+)[^}]*)?`)

// refusedPartition parses kgo's log summary of a produce response. It returns the first failed partition with its error code, or "".
func refusedPartition(produced string) string {
	topic := ""
	for _, m := range producedPartition.FindAllStringSubmatch(produced, -1) {
		if m[1] != "" {
			topic = m[1]
		}
		if m[3] != "" {
			return fmt.Sprintf("%s/%s: %s", topic, m[2], m[3])
		}
	}
	return ""
}

// leaderless describes a partition without a leader. The client knows the last leader only if it has seen one, else it names a seed broker.
func leaderless(topic, partition any, broker string) string {
	down := "broker " + broker + " is down, or its disk has failed"
	if strings.HasPrefix(broker, "seed") {
		down = "`kafka-topics.sh --describe --unavailable-partitions` shows which brokers are down"
	}
	return fmt.Sprintf("%v/%v has no leader: %s", topic, partition, down)
}

// why returns the latest known reason why the brokers are not acknowledging, or "". stalled turns the scanning of kgo's debug log on or off.
func (l *kafkaLogger) why(stalled bool) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stalled.Store(stalled)
	if wait := time.Until(l.throttled); wait > longThrottle || stalled && wait > 0 {
		return "the brokers throttle walferry: see the quotas of kafka.client_id and of its user " +
			"(kafka-configs.sh --describe with --entity-type clients, --entity-type users, or both)"
	}
	if !stalled {
		l.reason = ""
	}
	return l.reason
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (l *kafkaLogger) OnBrokerThrottle(_ kgo.BrokerMetadata, wait time.Duration, _ bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.throttled = time.Now().Add(wait)
}
