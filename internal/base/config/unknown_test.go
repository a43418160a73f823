package config

import (
	"strings"
	"testing"
)

// Known settings of a newer release apply. If one is unknown, topics keep all records.
func TestUnknownConfigurationKeepsAll(t *testing.T) {
	c := Default()
	for _, tc := range []struct {
		overrides map[string]string
		unknown   string
	}{
		{map[string]string{"retention.ms": "-1", "cleanup.policy": "compact"}, ""},
		{map[string]string{"retention.ms": "-1", "cleanup.policy": "compact", "of.tomorrow": "1"}, "of.tomorrow"},
		{map[string]string{"retention.ms": "-1", "cleanup.policy": "compact", "compression.type": "of-tomorrow"}, "compression.type"},
	} {
		topic, err := c.ResolveTopic(tc.overrides)
		if topic.RetentionMillis != -1 || !topic.CleanupPolicy.Compact || topic.CleanupPolicy.Delete {
			t.Errorf("%v: %+v", tc.overrides, topic)
		}
		if topic.KeepsAll != (tc.unknown != "") || (err != nil) != topic.KeepsAll || err != nil && !strings.Contains(err.Error(), tc.unknown) {
			t.Errorf("%v: keeps all: %v, %v", tc.overrides, topic.KeepsAll, err)
		}
	}
	for _, tc := range []struct {
		all   map[string]string
		keeps bool
		fails bool
	}{
		{map[string]string{"log.retention.ms": "-1"}, false, false},
		{map[string]string{"log.retention.ms": "-1", "of.tomorrow": "1"}, true, false},
		{map[string]string{"log.retention.ms": "-1", "log.cleanup.policy": "of-tomorrow"}, true, true},
		// Each value is valid, but not together with those given at start.
		{map[string]string{"log.retention.ms": "-1", "max.connections.per.ip": "0"}, true, true},
	} {
		now, err := c.WithDynamic(tc.all, nil)
		if now == nil || now.Topic.RetentionMillis != -1 || now.Topic.KeepsAll != tc.keeps || (err != nil) != tc.fails {
			t.Errorf("%v: %+v, %v", tc.all, now, err)
		}
	}
}
