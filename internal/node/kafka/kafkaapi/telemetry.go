package kafkaapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/telemetry"
)

// NewTelemetry returns a receiver for the field Handlers.Telemetry. Handlers.Store need not be set
// yet.
func (h *Handlers) NewTelemetry(codecs *record.Codecs) *telemetry.Receiver {
	return telemetry.New(telemetry.Options{
		Configs:  func() telemetry.Configs { return telemetry.ConfigsOf(h.Store.Image()) },
		MaxBytes: h.Static.TelemetryMaxBytes, Memory: h.Static.Memory, Codecs: codecs, Clock: h.Clock, Logger: h.Logger,
	})
}

// hidesTelemetry reports whether ApiVersions omits a KIP-714 API, which it does if there is no
// subscription, or no HTTP listener to show the metrics. Kafka does the same without a plug-in;
// otherwise a Java client would ask, and log a line, every five minutes. The requests are still
// served, because clients remember the APIs.
func (h *Handlers) hidesTelemetry(img *metadata.Image, key kmsg.Key) bool {
	return (key == kmsg.GetTelemetrySubscriptions || key == kmsg.PushTelemetry) && (h.HTTPPort == 0 || telemetry.ConfigsOf(img) == nil)
}

// getTelemetrySubscriptions (key 71, KIP-714) tells a client which of its metrics to send.
func (h *Handlers) getTelemetrySubscriptions(_ context.Context, r *Request,
	req *kmsg.GetTelemetrySubscriptionsRequest, resp *kmsg.GetTelemetrySubscriptionsResponse) {
	terms, err := h.Telemetry.Subscribe(telemetryClient(r), req.ClientInstanceID)
	if resp.ErrorCode = kafka.CodeOf(err); err != nil {
		return
	}
	resp.ClientInstanceID, resp.SubscriptionID, resp.RequestedMetrics = terms.Instance, terms.ID, terms.Prefixes
	if r.Conn.software.library == franzGo && slices.Contains(terms.Prefixes, "*") {
		resp.RequestedMetrics = []string{""} // franz-go treats * as a literal prefix, and would send nothing
	}
	resp.AcceptedCompressionTypes = []int8{int8(record.Zstd), int8(record.LZ4), int8(record.Gzip), int8(record.Snappy)}
	resp.PushIntervalMillis, resp.TelemetryMaxBytes = int32(terms.Interval.Milliseconds()), h.Static.TelemetryMaxBytes
	resp.DeltaTemporality = true
}

// pushTelemetry (key 72, KIP-714) receives a client's metrics.
func (h *Handlers) pushTelemetry(ctx context.Context, r *Request, req *kmsg.PushTelemetryRequest, resp *kmsg.PushTelemetryResponse) {
	resp.ErrorCode = kafka.CodeOf(h.Telemetry.Push(ctx, telemetryClient(r), telemetry.Push{
		Instance: req.ClientInstanceID, Subscription: req.SubscriptionID, Terminating: req.Terminating,
		Codec: record.Codec(req.CompressionType), Metrics: req.Metrics,
	}))
}

func telemetryClient(r *Request) telemetry.Client {
	c := r.Conn
	return telemetry.Client{
		Principal: c.Principal, ID: r.ClientID, Host: acl.HostOf(c.Remote), Port: c.RemotePort,
		SoftwareName: cmp.Or(c.SoftwareName, "unknown"), SoftwareVersion: cmp.Or(c.SoftwareVersion, "unknown"),
	}
}
