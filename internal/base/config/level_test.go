package config

import (
	"maps"
	"testing"

	"chronik/internal/base/compat"
)

// Below its level a key is rejected, except for values that older nodes support.
func TestCheckLevel(t *testing.T) {
	for _, tc := range []struct {
		key, value string
		ok         bool
	}{{"retention.ms", "1", true}, {"flush.ms", "1", false}, {"preallocate", "False", true}, {"preallocate", "true", false}} {
		if err := TopicKey(tc.key).CheckLevel(0, tc.value); (err == nil) != tc.ok {
			t.Errorf("%s=%s at level 0: %v", tc.key, tc.value, err)
		}
		if err := TopicKey(tc.key).CheckLevel(1, tc.value); err != nil {
			t.Errorf("%s=%s at level 1: %v", tc.key, tc.value, err)
		}
	}
	if err := BrokerKey("log.preallocate").CheckLevel(0, "true"); err == nil {
		t.Error("log.preallocate=true is accepted at level 0, but older nodes would stop")
	}
}

// Keys that older nodes do not know are left out if the topic stays the same.
func TestForLevel(t *testing.T) {
	given := map[string]string{"retention.ms": "-1", "flush.ms": "1", "remote.storage.enable": "false", "compression.zstd.level": "3"}
	if got := Default().ForLevel(0, given); !maps.Equal(got, map[string]string{"retention.ms": "-1"}) {
		t.Errorf("level 0: %v", got)
	}
	if got := Default().ForLevel(1, given); !maps.Equal(got, given) {
		t.Errorf("level 1: %v", got)
	}
	given["sync"] = "interval" // which flush.ms overrides
	if got := Default().ForLevel(0, given); !maps.Equal(got, given) {
		t.Errorf("with sync=interval: %v", got)
	}
}

func TestSyncBackground(t *testing.T) {
	for value, ok := range map[string]bool{"commit": true, "interval": true, "background": false} {
		if err := TopicKey("sync").CheckLevel(compat.BackgroundSync.Level-1, value); (err == nil) != ok {
			t.Errorf("sync=%s below the level: %v", value, err)
		}
	}
	for millis, want := range map[string]SyncMode{"9999": SyncCommit, "10000": SyncBackground} {
		got, err := Default().ResolveTopic(map[string]string{"sync": "background", "flush.ms": millis})
		if err != nil || got.Sync != want {
			t.Errorf("flush.ms=%s: sync %d, %v", millis, got.Sync, err)
		}
	}
}

// flush.ms and flush.messages limit what a crash can lose, also with sync=interval.
func TestFlushKeysAndSyncInterval(t *testing.T) {
	c := Default()
	for _, tc := range []struct {
		key, value string
		want       SyncMode
	}{{"flush.messages", "1", SyncCommit}, {"flush.ms", "10", SyncCommit}, {"flush.ms", "1000", SyncInterval}, {"segment.ms", "1", SyncInterval}} {
		got, err := c.ResolveTopic(map[string]string{"sync": "interval", tc.key: tc.value})
		if err != nil || got.Sync != tc.want {
			t.Errorf("%s=%s: sync %d, %v", tc.key, tc.value, got.Sync, err)
		}
	}
}
