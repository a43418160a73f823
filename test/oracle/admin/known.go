package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/test/oracle/pair"
)

// Known lists the intended differences from Apache Kafka; docs/reference/compatibility.md is
// generated from it. [Different] sends the requests that only these rows need.
var Known = []pair.Difference{
	{Asked: `^Metadata .*"auto-made"`, Field: `Topics.(ErrorCode: 3, not 0|Partitions: .*|TopicID: .*|.*)`,
		Why: "**Metadata** that creates a topic returns it with its leader; Apache Kafka returns UNKNOWN_TOPIC_OR_PARTITION, and the client retries."},
	{Asked: `^CreateTopics .*"one.name"`, Field: `Topics.(ErrorCode: 0, not 17|NumPartitions: 1, not -1|ReplicationFactor: 1, not -1|TopicID: .*)`,
		Why: "**CreateTopics** refuses two names in one request that differ only in '.' and " +
			"'_' (INVALID_TOPIC_EXCEPTION), as in separate requests; Apache Kafka creates both."},
	{Asked: `^CreatePartitions .*"Count":10010`, Field: `Topics.ErrorCode: -1, not .*`,
		Why: "**CreatePartitions** of more than 10,000 partitions in one request returns POLICY_VIOLATION, " +
			"as CreateTopics does; Apache Kafka returns UNKNOWN_SERVER_ERROR."},
	{Asked: `^IncrementalAlterConfigs .*"no.such.broker.key"`, Field: `Resources.ErrorCode: 0, not 40`,
		Why: "**Configuration**: unknown broker settings return INVALID_CONFIG; Apache Kafka stores them for plugins."},
	{Asked: `^DescribeConfigs .*"ResourceName":"compacted-not".*"retention.ms".*"IncludeSynonyms":true`, Field: `Resources.Configs.ConfigSynonyms: .*`,
		Why: "**DescribeConfigs** includes broker settings of lower precedence in a topic setting's synonyms (log.retention.hours for " +
			"retention.ms); Apache Kafka omits them."},
	{Asked: `^DescribeConfigs .*"ConfigNames":\["advertised.listeners"`, Field: `Resources.Configs.ReadOnly: (false, not true|true, not false)`,
		Why: "**DescribeConfigs** returns a broker's `listeners`, `log.dirs` and `broker.id`, derived from chronik's own settings, as " +
			"read-only; Apache Kafka lets clients change the listeners. Changing `advertised.listeners`, which is read-only in Apache Kafka, " +
			"needs the permissions ALTER and ALTER_CONFIGS on the cluster."},
}

// Different sends the requests with intended differences.
func Different(s *pair.Side) {
	auto := kmsg.NewPtrMetadataRequest()
	auto.Topics, auto.AllowAutoTopicCreation = byName("auto-made"), true
	pair.Call[*kmsg.MetadataResponse](s, 9, auto)

	create(s, 7, false, pair.NewTopic("one.name", 1, 1), pair.NewTopic("one_name", 1, 1))
	create(s, 7, false, pair.NewTopic("compacted", 1, 1, "cleanup.policy", "compact"))
	create(s, 7, false, pair.NewTopic("compacted-not", 1, 1))

	grow(s, 3, false, grown("compacted-not", 10_010))

	alter(s, 1, true, resource(brokerKind, "", change{key: "no.such.broker.key", op: set, value: "1"}))
	describe(s, topicKind, "compacted-not", "retention.ms")
}
