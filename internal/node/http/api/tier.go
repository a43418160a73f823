package api

import "chronik/internal/base/kafka"

// TierVerification is the response to GET /v1/tier/verify.
type TierVerification struct {
	Node     kafka.BrokerID `json:"node"`
	Objects  int            `json:"objects"` // objects that passed verification in this part
	Bytes    int64          `json:"bytes"`   // size of the record batches in these objects
	Findings []TierFinding  `json:"findings"`
	Next     string         `json:"next,omitempty"` // absent after the last part
}

// TierFinding is an object that differs from the metadata.
type TierFinding struct {
	Kind      string `json:"kind"`            // missing, damaged or unreferenced
	Topic     string `json:"topic,omitempty"` // absent if the cluster has no such topic
	Partition int32  `json:"partition"`
	Object    string `json:"object"`
	Detail    string `json:"detail"`
}

// The kinds of a TierFinding that mean lost records.
const (
	FindingMissing = "missing"
	FindingDamaged = "damaged"
)
