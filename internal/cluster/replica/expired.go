package replica

import (
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Expired counts records that were older than the topic's retention when clients produced them.
// They are acknowledged, as in Kafka, and soon deleted.
type Expired struct {
	Records   int64 // since the node started; the other fields describe the last record
	Time      time.Time
	Client    string // client ID
	Timestamp int64  // the largest, milliseconds since 1970
	Unit      string // the likely unit of Timestamp, if it is not milliseconds
}

// String describes the expired records in a sentence; "" if there are none.
func (e Expired) String() string {
	if e.Records == 0 {
		return ""
	}
	s := fmt.Sprintf("%d records were older than retention.ms when they were produced and will be deleted soon; "+
		"the last at %s by client %q with timestamp %d (%s)",
		e.Records, e.Time.UTC().Format(time.RFC3339), e.Client, e.Timestamp, time.UnixMilli(e.Timestamp).UTC().Format(time.RFC3339))
	if e.Unit != "" {
		s += ", which seems to be in " + e.Unit + " instead of milliseconds"
	}
	return s
}

// maxLoggedID is the maximum number of bytes of a client ID that are kept and logged.
const maxLoggedID = 100

// expiredKey is the key by which the warning is rate-limited.
type expiredKey struct {
	topic  kafka.TopicID
	client string
}

// noteExpired counts a client's records that are older than the retention.
func (p *Partition) noteExpired(client string, v *record.Valid) {
	c := p.config.Load()
	if v.Records == 0 || v.MaxTimestamp < 0 || !c.CleanupPolicy.Delete || c.KeepsAll || c.RetentionMillis < 0 || c.TimestampType != config.CreateTime {
		return
	}
	now := p.node.clock.Now()
	if now.UnixMilli()-v.MaxTimestamp <= c.RetentionMillis {
		return
	}
	client = client[:min(len(client), maxLoggedID)]
	e := Expired{Time: now, Client: client, Timestamp: v.MaxTimestamp, Unit: record.LikelyUnit(v.MaxTimestamp, now.UnixMilli())}
	p.node.expired.Add(int64(v.Records))
	for before := p.expired.Load(); ; before = p.expired.Load() {
		next := e
		if next.Records = int64(v.Records); before != nil {
			next.Records += before.Records
		}
		if p.expired.CompareAndSwap(before, &next) {
			break
		}
	}
	suppressed, ok := p.node.expiredLog.Allow(expiredKey{p.id.Topic, client}, now)
	if !ok {
		return
	}
	attributes := []any{"topic", p.topic, "partition", p.id.Partition, "client", client, "timestamp", time.UnixMilli(v.MaxTimestamp).UTC(),
		"retention", clock.Millis(c.RetentionMillis)}
	if e.Unit != "" {
		attributes = append(attributes, "likely_cause", "the producer's timestamps are in "+e.Unit+" instead of milliseconds")
	}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	p.node.log.Warn("produced records are older than the topic's retention and will be deleted", attributes...)
}
