package diagnosis

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/health"
)

// busiestWait is how long the clients are watched. It is longer than a response to a consumer of
// old records is delayed.
const busiestWait = 750 * time.Millisecond

// checkLoad reports a symptom for which the controller does not demote this node. If all links are
// full, the controller blames nobody, and each node reports its own queues.
func (a *API) checkLoad(ctx context.Context, b *health.Builder, vitals health.Vitals) {
	queues := vitals.Queues(a.Metadata.Image())
	switch spared := vitals.Spared; {
	case spared.Overloaded:
		b.Add(health.Finding{Kind: &health.Overloaded, Why: health.Join(spared.Why, a.busiestClient(ctx))})
	case spared.Why != "":
		b.Add(health.Finding{Kind: &health.NotDemoted, Why: spared.Why})
	case queues != "":
		b.Add(health.Finding{Kind: &health.NetworkFull, Why: health.Join(queues, a.busiestClient(ctx))})
	}
}

// busiestClient describes the client that exchanges the most bytes with this node; "" for none.
func (a *API) busiestClient(ctx context.Context) string {
	before := a.Listener.BytesByClient()
	if !clock.Sleep(ctx, clock.System{}, busiestWait) {
		return ""
	}
	var busiest listener.Client
	var most int64
	for client, bytes := range a.Listener.BytesByClient() {
		if bytes -= before[client]; bytes > most {
			busiest = client
			most = bytes
		}
	}
	if most == 0 {
		return ""
	}
	return fmt.Sprintf("its busiest client is %q on %v, with %s/s", web.Clip(busiest.ID), busiest.Host, human.Size(float64(most)/busiestWait.Seconds()))
}
