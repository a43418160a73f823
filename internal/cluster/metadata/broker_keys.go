package metadata

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// Advertised returns the endpoints that clients get for a broker: those of its registration, unless
// config.AdvertisedKey was set for the broker at run time. The caller must not change the result.
func (img *Image) Advertised(b *Broker) []Endpoint {
	value := img.Config(BrokerConfig(b.ID))[config.AdvertisedKey]
	if value == "" {
		return b.Endpoints
	}
	endpoints := slices.Clone(b.Endpoints)
	for i, e := range endpoints {
		if host, port, ok := config.AdvertisedFor(value, e.Listener); ok {
			endpoints[i].Host, endpoints[i].Port = host, port
		}
	}
	return endpoints
}

// CordonKey is the broker configuration key that lists the data directories that take no new
// replicas (KIP-1066).
const CordonKey = "cordoned.log.dirs"

// Cordoned reports whether the broker gets no new replicas. It keeps and leads those that it has.
// Any non-empty value of CordonKey cordons the whole broker: it has only one data directory, and
// the path was checked when the key was set.
func (img *Image) Cordoned(id kafka.BrokerID) bool {
	return strings.TrimSpace(strings.ReplaceAll(img.Config(BrokerConfig(id))[CordonKey], ",", "")) != ""
}

// CordonAdvice returns a message suffix that names cordoned brokers and explains how to uncordon
// them; "" if there are none.
func CordonAdvice(ids ...kafka.BrokerID) string {
	switch len(ids) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("; broker %d is cordoned: to allow new replicas there, delete its key %s with kafka-configs.sh", ids[0], CordonKey)
	}
	return fmt.Sprintf("; the brokers %v are cordoned: to allow new replicas there, delete their key %s with kafka-configs.sh", ids, CordonKey)
}
