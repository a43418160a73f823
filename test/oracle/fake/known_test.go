//go:build integration

package fake

import "chronik/test/oracle/pair"

// Differences of kfake from Apache Kafka 4.3.1. chronik's responses are those of Apache Kafka
// (`make oracle`).

var adminKnown = []pair.Difference{
	{Asked: `^(Metadata|DescribeCluster) `, Field: `Brokers.Rack: "krack", not null`, Why: "kfake gives its broker a rack"},
	{Asked: `^CreatePartitions .*"Count":3`, Field: `Topics.ErrorCode: 0, not 37`, Why: "kfake accepts an unchanged number of partitions"},
	{Asked: `^CreateTopics .*"no good"`, Field: `Topics.(ErrorCode: 0, not 17|(NumPartitions|ReplicationFactor): 1, not -1|TopicID: null, not .*)`, Why: "kfake accepts any name"},
	{Asked: `^Metadata .*"no good"`, Field: `Topics.ErrorCode: 3, not 17`, Why: "kfake accepts any name"},
	{Asked: `^DeleteTopics v6 `, Field: `Topics.Topic: "", not null`, Why: "kfake returns an empty name, Kafka none"},
	{Asked: `^DescribeConfigs `, Field: `Resources.Configs.ConfigSynonyms.*`, Why: "kfake returns other synonyms, and also if they are not requested"},
	{Asked: `^IncrementalAlterConfigs .*"Value":"x"`, Field: `Resources.ErrorCode: 0, not 40`, Why: "kfake does not check values"},
	{Asked: `^DescribeConfigs .*"retention.ms"`, Field: `Resources.Configs.(Source: "DYNAMIC_TOPIC_CONFIG", not "DEFAULT_CONFIG"|Value: "x", not "604800000")`, Why: "kfake does not check values"},
	{Asked: `^IncrementalAlterConfigs .*"no.such.key"`, Field: `Resources.ErrorCode: 0, not 40`, Why: "kfake accepts any key"},
	{Asked: `^IncrementalAlterConfigs .*"APPEND"`, Field: `Resources.ErrorCode: 42, not 40`, Why: "kfake returns another error for APPEND to a key that is not a list"},
}

var dataKnown = []pair.Difference{
	{Asked: `^DeleteRecords .*"d"`, Field: `Topics.Partitions.(ErrorCode: 1, not 0|LowWatermark: 0, not \d+)`, Why: "kfake returns an error for an offset below the log start offset"},
	{Asked: `^DeleteRecords `, Field: `Topics.Partitions.LowWatermark: 0, not -1`, Why: "kfake returns 0 in fields of failed partitions"},
	{Asked: `^Produce `, Field: `Topics.Partitions.BaseOffset: 0, not -1`, Why: "kfake returns 0 in fields of failed partitions"},
	{Asked: `^Fetch `, Field: `Topics.Partitions.(HighWatermark|LastStableOffset|LogStartOffset): 0, not -1`, Why: "kfake returns 0 in fields of failed partitions"},
	{Asked: `^Fetch `, Field: `Topics.Partitions.(HighWatermark|LastStableOffset|LogStartOffset): \d+, not -1`, Why: "kfake returns the log's offsets with OFFSET_OUT_OF_RANGE"},
	{Asked: `^Fetch .*("Partition":9|"nope"|"IsolationLevel":1)`, Field: `Topics.Partitions.AbortedTransactions: null, not \[\]`, Why: "kfake returns null for an empty list"},
	{Asked: `^Fetch .*"MaxBytes":10,`, Field: `Topics.Partitions: .*`, Why: "kfake omits partitions beyond the maximum size"},
	{Asked: `^InitProducerID .*("ProducerID":4,"ProducerEpoch":-1|"ProducerID":-1,"ProducerEpoch":3)`, Field: `(ErrorCode: 0, not 42|ProducerEpoch: 0, not -1|ProducerID: "new", not -1)`, Why: "kfake takes an ID without an epoch, and an epoch without an ID"},
	{Asked: `^InitProducerID `, Field: `ProducerEpoch: 0, not -1`, Why: "kfake returns 0 in fields of failed requests"},
	{Asked: `^OffsetForLeaderEpoch .*"LeaderEpoch":-1`, Field: `Topics.Partitions.EndOffset: 0, not -1`, Why: "kfake treats the undefined epoch as one before the first"},
	{Asked: `^Produce v9 .*"d"`, Field: `Topics.Partitions.(BaseOffset: \d+, not -1|ErrorCode: 0, not 87)`, Why: "kfake accepts an empty batch"},
	{Asked: `^Produce `, Field: `Topics.Partitions.(LogAppendTime: -1, not "some"|LogStartOffset: -1, not 0)`, Why: "kfake omits these for duplicates and errors"},
}

var groupsKnown = []pair.Difference{
	{Asked: `^(Heartbeat|SyncGroup|LeaveGroup) .*"Group":"none"`, Field: `ErrorCode: 69, not 25`, Why: "kfake distinguishes unknown groups and unknown members"},
	{Asked: `^DescribeGroups `, Field: `Groups.AuthorizedOperations: 328, not (3400|-2147483648)`, Why: "kfake returns fewer operations, also for unknown groups"},
	{Asked: `^DescribeGroups `, Field: `Groups.Members.ClientHost: "127.0.0.1:\d+", not "/127.0.0.1"`, Why: "kfake includes the port"},
	{Asked: `^OffsetCommit .*"plain\d+","Generation":5,"MemberID":"x"`, Field: `Topics.Partitions.ErrorCode: 22, not 25`, Why: "kfake checks the generation before the member"},
	{Asked: `^OffsetDelete `, Field: `Topics.Partitions.ErrorCode: 0, not 3`, Why: "kfake does not check that the partition exists"},
	{Asked: `^OffsetFetch `, Field: `(Groups.)?Topics.Partitions.Metadata: null, not ""`, Why: "kfake returns null for empty metadata"},
	{Asked: `^OffsetFetch v10 `, Field: `Groups.Topics.Partitions.ErrorCode: 0, not 100`, Why: "kfake does not report unknown topic IDs"},
	{Asked: `^JoinGroup .*"MemberID":"x"`, Field: `MemberID: "", not "x"`, Why: "kfake does not return the member's ID"},
}

var sharesKnown = []pair.Difference{
	{Asked: `^DeleteGroups `, Field: `Groups.ErrorCode: 69, not 0`, Why: "kfake deletes an empty group with its last offsets"},
	{Asked: `^Share(Fetch|Acknowledge) `, Field: `Topics.Partitions.CurrentLeader.Leader(ID|Epoch): -1, not 0`, Why: "kfake returns -1 in unused fields"},
	{Asked: `^ShareGroupDescribe `, Field: `Groups.AuthorizedOperations: 328, not 3400`, Why: "kfake returns fewer operations"},
	{Asked: `^ShareGroupDescribe `, Field: `Groups.Members.ClientHost: "127.0.0.1:\d+", not "/127.0.0.1"`, Why: "kfake includes the port"},
	{Asked: `^ShareGroupHeartbeat .* epoch -1`, Field: `HeartbeatIntervalMillis: 5000, not 0`, Why: "kfake returns the interval to a member that leaves"},
}
