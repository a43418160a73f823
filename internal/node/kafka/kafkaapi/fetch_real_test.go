//go:build integration

package kafkaapi

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A client that has exceeded its quota gets an empty response. Its session continues afterwards.
func TestThrottledFetch(t *testing.T) {
	c := newData(t)
	topic := c.create("orders", 1)
	c.mustProduce(topic, "hello")
	left := 0
	fetch := func(sessionID, epoch int32) *kmsg.FetchResponse {
		req := fetchOf(topic)
		if epoch == initialSessionEpoch {
			req = fetchOf(topic, 0)
		}
		req.SessionID, req.SessionEpoch, req.MaxWaitMillis, req.Version = sessionID, epoch, 60_000, 12
		worked := time.Duration(0)
		resp := c.fetchReply(12, c.Dispatch(t.Context(), &Request{Key: 1, Version: 12, Conn: c.conn, Body: req, Fetchable: func(maxBytes int) int { return min(maxBytes, left) }, Worked: &worked}))
		if resp.ErrorCode != 0 || worked <= 0 || worked > time.Minute {
			t.Errorf("epoch %d: %s, %v of work", epoch, codeName(resp.ErrorCode), worked)
		}
		return resp
	}
	if r := fetch(0, 0); len(r.Topics) != 0 || r.SessionID != noSession {
		t.Errorf("a throttled client got %+v", r)
	}
	left = 1 << 20
	first := fetch(0, 0)
	if len(first.Topics) != 1 || first.SessionID == noSession {
		t.Fatalf("%+v", first)
	}
	left = 0
	if r := fetch(first.SessionID, 1); len(r.Topics) != 0 || r.SessionID != first.SessionID {
		t.Errorf("a throttled session got %+v", r)
	}
	left = 1 << 20
	if r := fetch(first.SessionID, 2); len(r.Topics) != 1 || len(r.Topics[0].Partitions[0].RecordBatches) == 0 {
		t.Errorf("after the pause: %+v", r)
	}
}
