package intake

import (
	"testing"
	"time"
)

func TestWhenABatchIsRefused(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name    string
		client  Client
		latency time.Duration
		refused bool // the connection has just had a refusal
		want    time.Duration
	}{
		{name: "Java", client: Client{Timeout: 30 * s}, want: 15 * s},
		{name: "Java, after a wait in the socket", client: Client{Timeout: 30 * s, Delayed: 10 * s}, want: 5 * s},
		{name: "librdkafka", client: Client{Timeout: 30 * s, Librdkafka: true}, want: 45 * s},
		{name: "a long timeout", client: Client{Timeout: 90 * s, Librdkafka: true}, want: 45 * s},
		{name: "a short timeout", client: Client{Timeout: 9 * s, Librdkafka: true}, want: 6 * s},
		{name: "slow writes", client: Client{Timeout: 30 * s, Librdkafka: true}, latency: 10 * s, want: 40 * s},
		{name: "after a stall", client: Client{Timeout: 30 * s, Librdkafka: true}, latency: 25 * s, want: 30 * s},
		{name: "after a refusal", client: Client{Timeout: 90 * s, Librdkafka: true}, refused: true, want: 20 * s},
		{name: "full sockets", client: Client{Timeout: 30 * s, Librdkafka: true, Delayed: 20 * s, DelayedMax: 40 * s},
			want: 5 * s},
	} {
		received, pass := time.Unix(1e9, 0), &Pass{Place: &Place{}}
		if c.refused {
			pass.Place.refused = received
		}
		w := &waiter{pass: pass, deadline: pass.Expect(c.client, received)}
		last := received.Add(c.want)
		if w.overdue(last, c.latency) || !w.overdue(last.Add(time.Millisecond), c.latency) {
			t.Errorf("%s: the batch is not refused after exactly %v", c.name, c.want)
		}
	}
}
