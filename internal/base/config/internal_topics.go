package config

import "chronik/internal/base/kafka"

// InternalReplicas are the settings that decide the replication factor of internal topics. A value
// below 1 is not set.
type InternalReplicas struct {
	Offsets      int16 // offsets.topic.replication.factor
	Transactions int16 // transaction.state.log.replication.factor
	Default      int16 // default.replication.factor
}

// InternalReplicas returns the node's settings for internal topics.
func (c *Config) InternalReplicas() InternalReplicas {
	return InternalReplicas{
		Offsets:      c.OffsetsTopicReplicationFactor,
		Transactions: c.Transactions.ReplicationFactor,
		Default:      c.DefaultReplicationFactor,
	}
}

// Of returns the replication factor of an internal topic on this number of brokers: that of the
// topic's own setting, or else three, as in Kafka. default.replication.factor counts only while
// there are too few brokers for three.
func (r InternalReplicas) Of(topic string, brokers int) int {
	const usual = 3
	switch {
	case topic == kafka.OffsetsTopic && r.Offsets > 0:
		return int(r.Offsets)
	case topic == kafka.TransactionStateTopic && r.Transactions > 0:
		return int(r.Transactions)
	case brokers >= usual:
		return usual
	}
	return min(max(1, int(r.Default)), usual)
}
