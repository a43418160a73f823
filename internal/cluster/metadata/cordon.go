package metadata

import (
	"fmt"
	"strings"

	"chronik/internal/base/kafka"
)

// CordonKey is the configuration key of a broker with its data directories that take no new replicas (KIP-1066).
const CordonKey = "cordoned.log.dirs"

// Cordoned reports whether the broker gets no new replicas; it keeps and leads those that it has. A broker has one data directory, and has
// checked the path when it was set, so any element of the list stands for the whole broker.
func (img *Image) Cordoned(id kafka.BrokerID) bool {
	return strings.TrimSpace(strings.ReplaceAll(img.Config(BrokerConfig(id))[CordonKey], ",", "")) != ""
}

// CordonAdvice names cordoned brokers and the way to open them, as the end of a message; "" if there are none.
func CordonAdvice(ids ...kafka.BrokerID) string {
	switch len(ids) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("; broker %d is cordoned: to allow new replicas there, delete its key %s with kafka-configs.sh", ids[0], CordonKey)
	}
	return fmt.Sprintf("; the brokers %v are cordoned: to allow new replicas there, delete their key %s with kafka-configs.sh", ids, CordonKey)
}
