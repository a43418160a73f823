package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// RatesView is the response to GET /v1/rates: the traffic of clients in the last hour.
type RatesView struct {
	StepSeconds int         `json:"step_seconds"`
	Points      []RatePoint `json:"points"` // the sum over the nodes in the field nodes, oldest first
	Nodes       []NodeRates `json:"nodes"`
	// Missing names the nodes whose traffic is not included, each with the reason.
	Missing []string `json:"missing"`
}

// RatePoint is the traffic in one sampling period. Bytes are those of record batches, as
// compressed.
type RatePoint struct {
	Time       time.Time `json:"time"` // the start of the sampling period
	BytesIn    float64   `json:"bytes_in_per_second"`
	BytesOut   float64   `json:"bytes_out_per_second"`
	RecordsIn  float64   `json:"records_in_per_second"`
	RecordsOut float64   `json:"records_out_per_second"` // offsets, including gaps and transaction markers
	// The latency of Kafka's Produce requests, estimated from a histogram; absent without requests.
	ProduceP50 float64 `json:"produce_p50_seconds,omitempty"`
	ProduceP99 float64 `json:"produce_p99_seconds,omitempty"`
}

// NodeRates is a node's part of the last point of a RatesView.
type NodeRates struct {
	ID   kafka.BrokerID `json:"id"`
	Last RatePoint      `json:"last"`
}

// ClientsView is the response to GET /v1/clients: who writes and who reads each topic.
type ClientsView struct {
	Topics []TopicClients `json:"topics"`         // with writers or groups, sorted by name
	Next   string         `json:"next,omitempty"` // pass as ?after= for the next page
	// Missing names the nodes whose clients are not all included, each with the reason.
	Missing []string `json:"missing"`
	// WritersSince is the latest start of a node, if that was within the last hour. A node forgets
	// its writers when it stops, so earlier ones may be left out.
	WritersSince time.Time `json:"writers_since,omitzero"`
}

// TopicClients are the clients of one topic.
type TopicClients struct {
	Topic       string       `json:"topic"`
	Writers     []WriterView `json:"writers"` // the producers of the last hour, sorted
	MoreWriters bool         `json:"more_writers"`
	Groups      []ReaderView `json:"groups"` // with committed offsets, sorted
	MoreGroups  bool         `json:"more_groups"`
}

// WriterView stands for the producers that have the same client ID and principal.
type WriterView struct {
	Client    string    `json:"client"` // the first 256 bytes of the client ID
	Principal string    `json:"principal"`
	Host      string    `json:"host"` // the address of one of the producers
	LastWrite time.Time `json:"last_write"`
}

// ReaderView is a group that reads a topic.
type ReaderView struct {
	Group string `json:"group"`
	// GroupBase64 is the group ID in base64, for an ID that is not UTF-8.
	GroupBase64 string    `json:"group_base64,omitempty"`
	Members     int       `json:"members"`
	LastCommit  time.Time `json:"last_commit"`
}

// ClientMetricsView is the response to GET /v1/client-metrics: the clients that send their metrics.
type ClientMetricsView struct {
	Subscribed bool                 `json:"subscribed"`     // the cluster has a subscription
	Clients    []ClientInstanceView `json:"clients"`        // sorted by client ID
	Next       string               `json:"next,omitempty"` // pass as ?after= for the next page
	Missing    []string             `json:"missing"`        // why clients may be missing
}

// ClientInstanceView is a client instance that pushes its metrics. A restarted client is a new
// instance.
type ClientInstanceView struct {
	Instance        string             `json:"instance"`
	Client          string             `json:"client"` // its client.id
	Principal       string             `json:"principal"`
	Host            string             `json:"host"`
	Software        string             `json:"software"`
	SoftwareVersion string             `json:"software_version"`
	Attributes      map[string]string  `json:"attributes,omitempty"` // what the client says about itself, such as group_id
	Node            kafka.BrokerID     `json:"node"`                 // the receiver of the last push
	LastPush        time.Time          `json:"last_push"`
	IntervalMillis  int64              `json:"interval_ms"`
	Closed          bool               `json:"closed"`
	Series          int                `json:"series"`
	Dropped         int64              `json:"dropped"`           // metric values of the last push that were invalid or exceeded a limit
	Metrics         []ClientMetricView `json:"metrics,omitempty"` // only with the parameter instance
}

// ClientMetricView is the latest value of one series of a client.
type ClientMetricView struct {
	Name    string            `json:"name"`   // as the client and subscriptions name it
	Series  string            `json:"series"` // its name in /metrics
	Labels  map[string]string `json:"labels,omitempty"`
	Counter bool              `json:"counter"` // false for a gauge
	Value   float64           `json:"value"`
}

// TopicTraffic is the average traffic of a topic's clients in the last minute. Bytes are those of
// record batches, as compressed.
type TopicTraffic struct {
	BytesIn    float64 `json:"bytes_in_per_second"`
	BytesOut   float64 `json:"bytes_out_per_second"`
	RecordsIn  float64 `json:"records_in_per_second"`
	RecordsOut float64 `json:"records_out_per_second"` // offsets, including gaps and transaction markers
}

// Add returns the sum of two rates.
func (t TopicTraffic) Add(u TopicTraffic) TopicTraffic {
	return TopicTraffic{t.BytesIn + u.BytesIn, t.BytesOut + u.BytesOut, t.RecordsIn + u.RecordsIn, t.RecordsOut + u.RecordsOut}
}
