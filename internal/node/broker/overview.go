package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/timeline"
	"chronik/internal/node/traffic"
)

// Only the HTTP API shows the timeline and the traffic, so a node without an HTTP listener records
// neither.

// startTimeline runs before the controller, so that the timeline has the records that the
// controller replays.
func (b *Broker) startTimeline(ctx context.Context) {
	if b.admin != nil {
		b.timeline = timeline.New(b.controller, b.deps.Clock)
		b.run(ctx, b.timeline.Run)
	}
}

// startRates begins to count the traffic of clients. It runs before the first request.
func (b *Broker) startRates(ctx context.Context) *traffic.Rates {
	b.handlers.Traffic = traffic.NewMeter()
	rates := traffic.NewRates(b.handlers.Traffic, func() []int64 { return b.server.Latency(int16(kmsg.Produce)) }, b.deps.Clock)
	b.run(ctx, rates.Run)
	return rates
}
