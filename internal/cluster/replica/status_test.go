package replica

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// A producer that sends timestamps in seconds instead of milliseconds loses its records to
// retention. The node logs it.
func TestRecordsOlderThanTheRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newTestPartition(t, 1)
		var log strings.Builder
		p.node.log = slog.New(slog.NewTextHandler(&log, nil))
		apply(t, p, leading(0, 0, 1))
		produce := func(client string, timestamp int64) {
			t.Helper()
			b := record.NewBuilder()
			b.Add(timestamp, []byte("k"), []byte("v"))
			b.Add(timestamp, []byte("k"), []byte("v"))
			if _, err := p.Append(AppendRequest{Batches: b.Build(), Acks: AcksLeader, LeaderEpoch: kafka.NoLeaderEpoch, Client: client}); err != nil {
				t.Fatal(err)
			}
		}
		now := time.Now()
		produce("fresh", now.UnixMilli())
		produce("fresh", now.Add(-6*24*time.Hour).UnixMilli()) // retention is a week
		produce("fresh", record.NoTimestamp)
		if got := p.Status().Expired; got != (Expired{}) || got.String() != "" || log.Len() != 0 {
			t.Fatalf("%+v\n%s", got, log.String())
		}
		for range 3 {
			produce("sensor", now.Unix())
		}
		got := p.Status().Expired
		if got.Records != 6 || got.Client != "sensor" || got.Timestamp != now.Unix() || got.Unit != "seconds" || p.node.expired.Load() != 6 {
			t.Errorf("%+v", got)
		}
		for _, want := range []string{`6 records were older than retention.ms`, `client "sensor"`, "in seconds instead of milliseconds"} {
			if !strings.Contains(got.String(), want) {
				t.Errorf("%q lacks %q", got, want)
			}
		}
		if s := log.String(); strings.Count(s, "\n") != 1 || !strings.Contains(s, "topic=orders partition=3 client=sensor") || !strings.Contains(s, "timestamps are in seconds") {
			t.Errorf("logged:\n%s", s)
		}
		produce("copy", now.Add(-8*24*time.Hour).UnixMilli())
		if got := p.Status().Expired; got.Client != "copy" || got.Unit != "" || strings.Contains(got.String(), "seems") {
			t.Errorf("%+v: %s", got, got)
		}

		for _, change := range []func(*config.Topic){
			func(c *config.Topic) { c.RetentionMillis = -1 },
			func(c *config.Topic) { c.CleanupPolicy = config.CleanupPolicy{Compact: true} },
			func(c *config.Topic) { c.KeepsAll = true },
			func(c *config.Topic) { c.TimestampType = config.LogAppendTime },
		} {
			c := config.Default().Topic
			change(&c)
			p.config.Store(&c)
			produce("kept", now.Unix())
		}
		if got := p.Status().Expired; got.Client != "copy" {
			t.Errorf("%+v", got)
		}
	})
}
