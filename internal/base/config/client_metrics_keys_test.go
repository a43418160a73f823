package config

import (
	"slices"
	"strings"
	"testing"
)

func TestClientMetricsKeys(t *testing.T) {
	if !slices.IsSortedFunc(clientMetricsKeys, func(a, b Key) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("not sorted")
	}
	for _, tc := range []struct{ key, value, err string }{
		{"interval.ms", "60000", ""},
		{"interval.ms", "often", "not a number"},
		{"metrics", "", ""},
		{"metrics", "org.apache.kafka.producer., org.apache.kafka.consumer.", ""},
		{"metrics", "*", ""},
		{"metrics", "a,,b", "empty"},
		{"metrics", "a,b,a", ""},
		{"match", "client_id=b69cc35a.*,client_source_address=127.0.0.1", ""},
		{"match", "client_id=(?!test).*", ""}, // valid in Java
		{"match", "client_id=(", "missing closing"},
		{"match", "client_id", "not NAME=PATTERN"},
		{"match", "client_id=", "not NAME=PATTERN"},
		{"match", "client_id=a=b", "not NAME=PATTERN"},
		{"match", "client_name=a", "not NAME=PATTERN"},
	} {
		if err := ClientMetricsKey(tc.key).Check(tc.value); (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s=%s: %v, want %q", tc.key, tc.value, err, tc.err)
		}
	}
	for value, valid := range map[string]bool{"99": false, "100": true, "3600000": true, "3600001": false} {
		if err := CheckMetricsInterval(map[string]string{"interval.ms": value}); (err == nil) != valid {
			t.Errorf("interval.ms=%s: %v", value, err)
		}
	}
	if e := ClientMetrics(ClientMetricsKey("metrics"), map[string]string{"metrics": "b, a,b"}); e.Value != "b,a" || e.Synonyms[0].Value != "b,a" {
		t.Errorf("%+v", e)
	}
}
