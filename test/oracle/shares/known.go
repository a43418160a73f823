package shares

import "chronik/test/oracle/pair"

// Known lists the intended differences from Apache Kafka; docs/reference/compatibility.md is
// generated from it.
var Known = []pair.Difference{
	{Asked: `^ShareGroupHeartbeat v1 "fresh" "a" epoch 0`, Field: `Assignment.TopicPartitions: null, not .*`,
		Why: "**ShareGroupHeartbeat**: when a member subscribes to a topic that is new to its share group, chronik assigns the " +
			"topic's partitions in the first heartbeat response. Apache Kafka assigns them in a later one."},
	{Asked: `^ShareGroupHeartbeat v1 "members" "a" epoch older`, Field: `Assignment: null, not .*`,
		Why: "**ShareGroupHeartbeat**: if a member sends its previous member epoch, it must have missed a response, so chronik " +
			"sends the member's assignment again. Apache Kafka responds without the assignment."},

	{Asked: `^ShareFetch v2 "read_uncommitted`, Field: `Topics.Partitions.(AcquiredRecords: .*, not \["0-0 #1","2-2 #1","4-4 #1"\]|Records: .*, not "\[0-0 2-2 4-4\]")`, Why: markers},
	{Asked: `^ShareFetch v2 "read_committed`, Field: `Topics.Partitions.(AcquiredRecords: .*, not \["0-0 #1"\]|Records: .*, not "\[0-0\]")`, Why: markers},
	{Asked: `^ShareFetch v. "(|none|classic)"`, Field: `Topics.Partitions.ErrorCode: -1, not 3`, Why: exactErrors},
	{Asked: `^ShareFetch .* (absent|step 6, short)-0`, Field: `AcquisitionLockTimeoutMillis: 0, not 30000|ErrorCode: -1, not 0|Topics: null, not .*"ErrorCode":100,.*`, Why: exactErrors},
	{Asked: `^ShareFetch v2 "strict2" "b" step 4`, Field: `ErrorCode: -1, not 42`, Why: exactErrors},
	{Asked: `^ShareFetch v. "sizes." "a" step 5,`, Field: `Topics: .*"ErrorCode":-1,.*, not null`,
		Why: "**ShareFetch** with a negative MaxBytes returns no records, as with 0; Apache Kafka returns UNKNOWN_SERVER_ERROR."},
	{Asked: `^Share(Fetch|Acknowledge) .*"unsubscribed"`, Field: `Topics.Partitions.ErrorCode: (-1, not 0|3, not 121)`,
		Why: "**ShareFetch** also serves a topic to which no member of the group has subscribed; Apache Kafka returns UNKNOWN_SERVER_ERROR."},
	{Asked: `^Share(Fetch|Acknowledge) `, Field: `Topics.Partitions.CurrentLeader.Leader(ID|Epoch): 0, not -1`,
		Why: "**ShareFetch** and **ShareAcknowledge**: when an error response does not point the client to a new leader, chronik " +
			"sets the leader ID in the response to -1. Apache Kafka sets it to 0, which franz-go takes to mean that broker 0 is " +
			"now the leader."},

	{Asked: `^DescribeShareGroupOffsets `, Field: `Groups.Topics.Partitions.StartOffset: (0, not [18]|5, not 6|2, not 10|(2|6|7|10), not 15)`,
		Why: "**DescribeShareGroupOffsets** returns a start offset that reflects the latest acknowledgement; Apache Kafka's is one " +
			"acknowledgement behind. Both report the same lag."},
	{Asked: `^DescribeShareGroupOffsets .*"latest`, Field: `Groups.Topics.Partitions.(StartOffset: -1, not 5|Lag: -1, not 0)`, Why: firstStart},
	{Asked: `^DescribeShareGroupOffsets .*"by_duration`, Field: `Groups.Topics.Partitions.(StartOffset: -1, not 0|Lag: -1, not 10)`, Why: firstStart},
	{Asked: `^DescribeShareGroupOffsets .*"offsets","Topics":null`, Field: `Groups.Topics.Partitions: .*, not .*"StartOffset":7\},.*"Partition":1,"StartOffset":-1\}\]`,
		Why: "**DescribeShareGroupOffsets** lists all partitions of a share group's topics. Apache Kafka lists a partition " +
			"only if it has been assigned to a member, or if the group's offset in it has been reset."},
	{Asked: `^DescribeShareGroupOffsets .*"offsets"`, Field: `Groups.Topics.Partitions.Lag: -84, not 0`,
		Why: "**DescribeShareGroupOffsets**: if a share group's start offset is beyond the end of the partition, chronik " +
			"reports a lag of 0. Apache Kafka reports a negative lag."},
	{Asked: `^DescribeShareGroupOffsets .*"GroupID":""`, Field: `Groups.(ErrorCode: -1, not 0|Topics: null, not .*"StartOffset":-1.*)`,
		Why: "**DescribeShareGroupOffsets** answers a request with an empty group ID as it would for a group that does not exist. " +
			"Apache Kafka returns UNKNOWN_SERVER_ERROR if such a request names a topic."},
}

const (
	markers = "**ShareFetch** returns no transaction markers and, with `read_committed`, no aborted batches; " +
		"Apache Kafka sends both, and members acknowledge the markers as gaps."
	exactErrors = "**ShareFetch** returns UNKNOWN_TOPIC_ID for an unknown topic, UNKNOWN_TOPIC_OR_PARTITION for an unknown share group, " +
		"and INVALID_REQUEST for an unknown acquire mode; Apache Kafka returns UNKNOWN_SERVER_ERROR."
	firstStart = "**share.auto.offset.reset**: chronik persists a share group's start offset when the group first fetches from a " +
		"partition, so that a leader change cannot make the group skip records. Apache Kafka persists the offset only at the " +
		"first acknowledgement."
)
