package access

import "chronik/test/oracle/pair"

// Known are the accepted differences.
var Known = []pair.Difference{}

// Refusals are the accepted differences in responses to clients without rights.
var Refusals = []pair.Difference{
	{Asked: "^(ListPartitionReassignments|DescribeUserSCRAMCredentials) ", Field: `(Topics|Results): \[.*\], not null`,
		Why: "**ListPartitionReassignments** and **DescribeUserScramCredentials**: an unauthorized client gets " +
			"CLUSTER_AUTHORIZATION_FAILED once, as the response's top-level error. Apache Kafka also repeats the error for each " +
			"partition or user."},
	{Asked: "^AlterShareGroupOffsets ", Field: `Topics.TopicID: "topic secret", not \[0(,0)*\]`,
		Why: "**AlterShareGroupOffsets**: if the client is not authorized for a topic, the response does not reveal whether the " +
			"topic exists. Apache Kafka returns the topic's ID."},
	{Asked: `^DeleteShareGroupOffsets .*"team"`, Field: `ErrorCode: 69, not 0|Topics: null, not \[\{"ErrorCode":29,.*`,
		Why: "**AlterShareGroupOffsets**: if the share group does not exist, chronik creates it even when it rejects every topic " +
			"in the request. Apache Kafka does not create the group in that case."},
}
