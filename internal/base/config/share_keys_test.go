package config

import (
	"strings"
	"testing"
	"time"
)

func TestResolveShareGroup(t *testing.T) {
	c, defaults := Default(), map[string]string{}
	for _, k := range groupKeys {
		defaults[k.Name] = k.Default
	}
	if got := c.ResolveShareGroup(defaults); got != c.ResolveShareGroup(nil) {
		t.Errorf("the keys' defaults give %+v, no keys %+v", got, c.ShareGroups)
	}
	got := c.ResolveShareGroup(map[string]string{
		"share.session.timeout.ms": "1", "share.record.lock.duration.ms": "9999999", "share.delivery.count.limit": " 3",
		"share.partition.max.record.locks": "500", "share.renew.acknowledge.enable": "false", "share.isolation.level": "read_committed",
		"share.auto.offset.reset": "by_duration:P1DT2H3M4.5S", DeadLetterTopicKey: "dlq.a", DeadLetterCopyKey: "true",
		"chronik.share.backoff.ms": "3600000", "chronik.share.not.before.header": "due", "chronik.share.order": "key",
	})
	want := ShareGroups{SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second, MaxSize: 200, MaxSessions: 2000,
		LockDuration: time.Minute, DeliveryLimit: 3, MaxLocks: 500, ReadCommitted: true, ResetByDuration: true,
		ResetDuration: 26*time.Hour + 184500*time.Millisecond, DeadLetterTopic: "dlq.a", CopyRecord: true,
		Backoff: time.Hour, BackoffMax: time.Hour, NotBeforeHeader: "due", OrderByKey: true}
	if got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestCheckShareAndStreamsKeys(t *testing.T) {
	c, err := New(map[string]Setting{"group.share.max.delivery.count.limit": {Value: "25"}, "group.streams.min.session.timeout.ms": {Value: "1"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ key, value, err string }{
		{"share.delivery.count.limit", "25", ""},
		{"share.delivery.count.limit", "26", "more than group.share.max.delivery.count.limit=25"},
		{"share.record.lock.duration.ms", "1000", "less than group.share.min.record.lock.duration.ms=15000"},
		{"streams.num.standby.replicas", "3", "more than group.streams.max.standby.replicas=2"},
		{"streams.session.timeout.ms", "5000", "is not less than"},
		{"share.auto.offset.reset", "by_duration:P", "not one of"},
		{"share.auto.offset.reset", "by_duration:P1DT", "not one of"},
		{"share.auto.offset.reset", "by_duration:PT-1H", "not one of"},
		{"chronik.share.backoff.ms", "604800001", "out of range"},
		{DeadLetterTopicKey, "", ""},
		{DeadLetterTopicKey, "__consumer_offsets", "must not start with __"},
		{DeadLetterTopicKey, "dlq.a b", "not a topic name"},
	} {
		err := c.CheckGroup(nil, map[string]string{tc.key: tc.value})
		if (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s=%s: %v, want %q", tc.key, tc.value, err, tc.err)
		}
	}
}

// Older releases accepted these values, which had no effect there.
func TestGroupValuesOfOlderReleases(t *testing.T) {
	c, err := New(map[string]Setting{"group.share.session.timeout.ms": {Value: "3000"}, "group.streams.max.session.timeout.ms": {Value: "1"}})
	if err != nil {
		t.Fatal(err)
	}
	if g := c.ShareGroups; g.SessionTimeout != 3*time.Second || g.HeartbeatInterval != time.Second {
		t.Errorf("%+v", g)
	}
	before := map[string]string{"streams.num.standby.replicas": "9", "share.auto.offset.reset": "by_duration:Px"}
	after := map[string]string{"streams.num.standby.replicas": "9", "share.auto.offset.reset": "by_duration:Px", "consumer.session.timeout.ms": "50000"}
	if err := c.CheckGroup(before, after); err != nil {
		t.Errorf("change of another key: %v", err)
	}
	if n := c.ResolveStreamsGroup(before).StandbyReplicas; n != 2 {
		t.Errorf("%d standby replicas, want the limit", n)
	}
}
