package api

import (
	"time"

	"chronik/internal/base/kafka"
)

// ClientMetricsView is the response to GET /v1/client-metrics: the clients that send their metrics.
type ClientMetricsView struct {
	Subscribed bool                 `json:"subscribed"`     // the cluster has a subscription
	Clients    []ClientInstanceView `json:"clients"`        // sorted by client ID
	Next       string               `json:"next,omitempty"` // the parameter after of the next page
	Missing    []string             `json:"missing"`        // why clients may be missing
}

// ClientInstanceView is one run of a client.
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
	Dropped         int64              `json:"dropped"`           // values of the last push that were not stored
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
