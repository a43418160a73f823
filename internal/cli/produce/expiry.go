package produce

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/cli/output"
	"chronik/internal/node/producer"
)

// usualRetention is Kafka's default. It is assumed for a topic whose settings cannot be read.
const usualRetention = 7 * 24 * time.Hour

// expiry warns once of records that retention will soon delete because of their timestamps.
type expiry struct {
	sync.Mutex
	known           bool // retentionMillis was read from the topic
	retentionMillis int64
	oldest          time.Time // zero if no record had a timestamp
	from            place     // of the oldest record
	warned          bool
}

// retentionOf returns the age at which a topic with these settings deletes records; -1 for none.
func retentionOf(configs []kadm.Config) (millis int64, known bool) {
	values := map[string]string{}
	for _, c := range configs {
		values[c.Key] = c.MaybeValue()
	}
	millis, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	if !strings.Contains(values["cleanup.policy"], "delete") || values["message.timestamp.type"] == "LogAppendTime" {
		millis = -1
	}
	return millis, err == nil
}

// learn takes the retention from the settings of the topic, which are empty if it does not exist.
func (e *expiry) learn(configs []kadm.Config) {
	e.Lock()
	defer e.Unlock()
	e.retentionMillis, e.known = retentionOf(configs)
}

// add notes the timestamp of a record.
func (e *expiry) add(timestamp time.Time, from place) {
	e.Lock()
	defer e.Unlock()
	if e.oldest.IsZero() || timestamp.Before(e.oldest) {
		e.oldest = timestamp
		e.from = from
	}
}

// undecided reports whether records had timestamps, but the retention is unknown.
func (e *expiry) undecided() bool {
	e.Lock()
	defer e.Unlock()
	return !e.known && !e.oldest.IsZero()
}

// warning returns the warning the first time that one is due, and otherwise "". With assume, it
// does not wait until the retention is known.
func (e *expiry) warning(topic string, assume bool) string {
	e.Lock()
	defer e.Unlock()
	if e.warned || !e.known && !assume {
		return ""
	}
	retention := e.retentionMillis
	caveat := ""
	if !e.known {
		retention = usualRetention.Milliseconds()
		caveat = " (assuming a retention of 7 days, because the topic's settings cannot be read)"
	}
	if !producer.Expires(e.oldest.UnixMilli(), retention, time.Now()) {
		return ""
	}
	e.warned = true
	return e.from.String() + ": " + producer.ExpiryWarning(topic, e.oldest.UnixMilli()) + caveat
}

func (d *delivery) warnOfExpiry(assume bool) {
	if text := d.expiry.warning(d.topic, assume); text != "" {
		output.Note(d.cmd, "%s", text)
	}
}

// checkNewTopic warns of expiring records in a topic that the first record has created.
func (d *delivery) checkNewTopic() {
	if d.acked() == 0 || !d.expiry.undecided() {
		return
	}
	ctx, cancel := context.WithTimeout(d.cmd.Context(), d.flags.Timeout)
	defer cancel()
	configs, _ := kadm.NewClient(d.client).DescribeTopicConfigs(ctx, d.topic) // the warning says if they are unknown
	resource, _ := configs.On(d.topic, nil)
	d.expiry.learn(resource.Configs)
	d.warnOfExpiry(true)
}
