//go:build integration

package kafkaapi

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/node/records/export"
	"chronik/internal/node/records/stretch"
)

// The answer to an export's question has no records, so no byte rate limits the reading behind it.
func TestSearchForStretchesCountsAsWork(t *testing.T) {
	c := newData(t)
	c.Stretches = stretch.NewFinder(new(record.Codecs))
	c.mustProduce(c.create("orders", 1), "hello")
	var worked time.Duration
	send := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		r := &Request{Key: req.Key(), Version: 11, Conn: c.conn, Body: req, Worked: &worked}
		req.SetVersion(r.Version)
		return c.Dispatch(ctx, r)(ctx).Message, nil
	}
	questions := []stretch.Question{{Topic: "orders", To: 1, Times: export.AllTimes}}
	if a := stretch.Ask(t.Context(), send, questions)[0]; a.Err != nil || a.Unaided || worked <= 0 {
		t.Errorf("%+v after %v of work", a, worked)
	}
}
