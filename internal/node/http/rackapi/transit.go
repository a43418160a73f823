package rackapi

import (
	"fmt"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
)

// fallbackMin is how long records must take the network until that is a problem. A single slow
// request diverts them for a few seconds.
const fallbackMin = 30 * time.Second

// CheckHealth reports records that take the network because the bucket cannot be used.
func (a *API) CheckHealth(_ *web.Request, b *health.Builder) {
	if a.Relay == nil {
		return
	}
	if f, ok := a.Relay.Fallback(); ok && f.Last.Sub(f.Since) >= fallbackMin {
		t := api.RackTraffic{Replication: float64(f.Bytes) / f.Last.Sub(f.Since).Seconds()}
		cloud := cloudOf(racksOf(a.Metadata.Image()), a.Kafka.Static)
		b.Add(health.Finding{Kind: &health.Transit, Since: f.Since, Why: fmt.Sprintf("%v; %s/s cost $%.2f a day at %s",
			f.Cause, human.Size(t.Replication), t.Dollars(cloud)/30, cloud.Price())})
	}
}

func (a *API) collect(out metrics.Samples) {
	if a.Relay == nil {
		return
	}
	s := a.Relay.Stats()
	const sent, sentHelp = "chronik_transit_sent_bytes_total", "Record bytes sent to followers in other racks for topics with " +
		"chronik.replication.via=bucket: through the bucket, or over the network if traffic was low or the bucket failed."
	out.Counter(sent, sentHelp, s.RelayedBytes, "way", "bucket")
	out.Counter(sent, sentHelp, s.SmallBytes, "way", "small")
	out.Counter(sent, sentHelp, s.DivertedBytes, "way", "fallback")
	const requests, requestsHelp = "chronik_transit_requests_total", "Object storage requests by this node for topics with " +
		"chronik.replication.via=bucket."
	out.Counter(requests, requestsHelp, s.Uploads, "request", "upload")
	out.Counter(requests, requestsHelp, s.Downloads, "request", "download")
	const errors, errorsHelp = "chronik_transit_errors_total", "Object storage requests for topics with chronik.replication.via=bucket " +
		"that failed, or took more than 2 s."
	out.Counter(errors, errorsHelp, s.UploadErrors, "request", "upload")
	out.Counter(errors, errorsHelp, s.DownloadErrors, "request", "download")
}
