//go:build integration

package admin

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/test/oracle/pair"
)

func TestTelemetryAgainstApacheKafka(t *testing.T) { pair.AgainstApacheKafka(t, nil, telemetry) }

// telemetry is about the requests of KIP-714. Without a plug-in, Apache Kafka does not advertise
// them, but serves them and discards the metrics.
func telemetry(s *pair.Side) {
	subscribe := func(name, metrics, interval, match string) {
		alter(s, 1, false, resource(kmsg.ConfigResourceTypeClientMetrics, name, change{key: "metrics", op: set, value: metrics},
			change{key: "interval.ms", op: set, value: interval}, change{key: "match", op: set, value: match}))
	}
	var instance [16]byte
	get := func() int32 {
		instance[0]++ // Kafka forgets an instance some time after its connection has closed
		resp := pair.Call[*kmsg.GetTelemetrySubscriptionsResponse](s, 0, &kmsg.GetTelemetrySubscriptionsRequest{ClientInstanceID: instance})
		if resp == nil {
			return 0
		}
		return resp.SubscriptionID
	}
	get()
	for _, sub := range [][4]string{
		{"slow", "a.", "600000", "client_id=c"}, {"other", "b.", "1000", "client_id=c,client_source_port=1"},
		{"all", "*", "60000", `client_id=(?!x).,client_software_name=unknown,client_source_address=127\..*`},
	} {
		subscribe(sub[0], sub[1], sub[2], sub[3])
		time.Sleep(s.Eventually)
		get()
	}
	for _, push := range []kmsg.PushTelemetryRequest{
		{}, {Terminating: true}, {SubscriptionID: 1}, {CompressionType: 5}, {CompressionType: -1}, {Metrics: slices.Repeat([]byte{8, 1}, 1<<19+1)},
	} {
		push.SubscriptionID += get()
		push.ClientInstanceID = instance
		pair.Call[*kmsg.PushTelemetryResponse](s, 0, &push)
	}
	for _, reserved := range [][16]byte{{}, {15: 1}} {
		pair.Call[*kmsg.PushTelemetryResponse](s, 0, &kmsg.PushTelemetryRequest{ClientInstanceID: reserved})
	}
}
