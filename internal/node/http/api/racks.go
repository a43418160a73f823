package api

import "fmt"

// Cloud is the provider whose price for traffic between zones applies: "AWS", "Google Cloud" or
// "Azure". It is empty if the provider is not known.
type Cloud string

// The providers with a known price.
const (
	AWS    Cloud = "AWS"
	Google Cloud = "Google Cloud"
	Azure  Cloud = "Azure"
)

// DollarsPerGB returns the list price of traffic between zones; that of AWS for an unknown cloud.
func (c Cloud) DollarsPerGB() float64 {
	switch c {
	case Azure:
		return 0
	case Google:
		return 0.0093 // $0.01 per GiB, which only the sender pays
	}
	return 0.02 // the sender and the receiver each pay $0.01
}

// Price returns the price and its origin as text.
func (c Cloud) Price() string {
	if c == "" {
		return fmt.Sprintf("$%v per GB (assuming AWS)", c.DollarsPerGB())
	}
	return fmt.Sprintf("$%v per GB (%s)", c.DollarsPerGB(), c)
}

// RacksView is the response to GET /v1/racks: the traffic between racks in the last minute.
type RacksView struct {
	Racks  []string     `json:"racks"`  // of the nodes, sorted
	Total  RackTraffic  `json:"total"`  // of all topics that the client may see
	Topics []TopicRacks `json:"topics"` // those with the most traffic between racks first
	More   bool         `json:"more"`   // there are further topics
	// Cloud is "AWS", "Google Cloud" or "Azure", if the racks' names or the bucket show it.
	Cloud Cloud `json:"cloud,omitempty"`
	// Missing names the nodes whose traffic is not included, each with the reason.
	Missing []string `json:"missing"`
}

// RackTraffic is the bytes of record batches per second that cross from one rack to another.
type RackTraffic struct {
	Replication float64 `json:"replication"` // to followers, over the network
	// Producers is an estimate for producers that are spread evenly, because they do not name a
	// rack.
	Producers float64 `json:"producers"`
	Consumers float64 `json:"consumers"` // to consumers that name another rack
	// ConsumersWithoutRack is an estimate, as for producers.
	ConsumersWithoutRack float64 `json:"consumers_without_rack"`
	// ViaBucket is the replication through the bucket, for which clouds do not charge.
	ViaBucket float64 `json:"via_bucket"`
}

// Add returns the sum of two rates.
func (t RackTraffic) Add(u RackTraffic) RackTraffic {
	return RackTraffic{
		t.Replication + u.Replication, t.Producers + u.Producers, t.Consumers + u.Consumers,
		t.ConsumersWithoutRack + u.ConsumersWithoutRack, t.ViaBucket + u.ViaBucket,
	}
}

// AllConsumers returns the rate to all consumers in other racks.
func (t RackTraffic) AllConsumers() float64 { return t.Consumers + t.ConsumersWithoutRack }

// Charged returns the rate that takes the network.
func (t RackTraffic) Charged() float64 { return t.Replication + t.Producers + t.AllConsumers() }

// Dollars returns the price of 30 days of this traffic.
func (t RackTraffic) Dollars(in Cloud) float64 {
	return t.Charged() * 30 * 86400 / 1e9 * in.DollarsPerGB()
}

// TopicRacks is the traffic of one topic between racks.
type TopicRacks struct {
	Topic   string      `json:"topic"`
	Traffic RackTraffic `json:"traffic"`
	Advice  []string    `json:"advice"` // what would reduce the traffic
	// Slowed are the producers that wait for acknowledgements before they send more, because the
	// topic replicates through the bucket. There are at most ten.
	Slowed []SlowedProducer `json:"slowed"`
}

// SlowedProducer stands for the producers that have the same client ID and principal.
type SlowedProducer struct {
	Client     string `json:"client"`
	Principal  string `json:"principal"`
	BatchBytes int64  `json:"batch_bytes"` // the average size of its batches
	Advice     string `json:"advice"`      // names the producer, and the settings that help
}
