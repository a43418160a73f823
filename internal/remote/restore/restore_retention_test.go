package restore

import (
	"fmt"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/remote/ownership"
)

func TestWithRetention(t *testing.T) {
	for _, tc := range []struct {
		there   *ownership.Retention
		here    ownership.Retention
		dynamic map[string]string
		want    string
	}{
		{nil, ownership.Retention{Millis: 5, Bytes: 5}, nil, "map[]"},
		{&ownership.Retention{Millis: 5, Bytes: -1}, ownership.Retention{Millis: 5, Bytes: -1}, nil, "map[]"},
		{&ownership.Retention{Millis: -1, Bytes: 6}, ownership.Retention{Millis: 5, Bytes: 5}, nil, "map[log.retention.bytes:6 log.retention.ms:-1]"},
		{&ownership.Retention{Millis: 4, Bytes: 4}, ownership.Retention{Millis: 5, Bytes: -1}, nil, "map[]"},
		{&ownership.Retention{Millis: -1, Bytes: -1}, ownership.Retention{Millis: 5, Bytes: -1}, map[string]string{"log.retention.ms": "3"}, "map[log.retention.ms:3]"},
	} {
		static := *config.Default()
		static.Topic.RetentionMillis, static.Topic.RetentionBytes = tc.here.Millis, tc.here.Bytes
		if got := fmt.Sprint(withRetention(tc.dynamic, tc.there, &static)); got != tc.want {
			t.Errorf("%+v there, %+v here, %v: %s, want %s", tc.there, tc.here, tc.dynamic, got, tc.want)
		}
	}
}
