package kafka

// Internal topics.
const (
	OffsetsTopic          = "__consumer_offsets"
	TransactionStateTopic = "__transaction_state"
	ShareGroupStateTopic  = "__share_group_state"
	// ClusterMetadataTopic is Kafka's name for the metadata log. chronik has no such topic, and
	// none can be created.
	ClusterMetadataTopic = "__cluster_metadata"
)

// topicNameMax is the longest topic name, in bytes.
const topicNameMax = 249

// IsInternalTopic reports whether brokers use the topic for themselves.
func IsInternalTopic(name string) bool {
	return name == OffsetsTopic || name == TransactionStateTopic || name == ShareGroupStateTopic
}

// CheckTopicName returns INVALID_TOPIC_EXCEPTION if no topic can have the name.
func CheckTopicName(name string) error {
	switch {
	case name == "":
		return ErrInvalidTopic.With("a topic name cannot be empty")
	case name == "." || name == "..":
		return ErrInvalidTopic.With("a topic name cannot be %q", name)
	case len(name) > topicNameMax:
		return ErrInvalidTopic.With("the topic name %q has %d characters, at most %d are allowed", name, len(name), topicNameMax)
	}
	for i := range len(name) {
		switch c := name[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '.', c == '_', c == '-':
		default:
			return ErrInvalidTopic.With("the topic name %q has characters other than ASCII letters, digits, '.', '_' and '-'", name)
		}
	}
	return nil
}
