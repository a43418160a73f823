package access

import "chronik/test/oracle/pair"

// Known are the accepted differences.
var Known = []pair.Difference{}

// Refusals are the accepted differences in responses to clients without rights.
var Refusals = []pair.Difference{
	{Asked: "^(ListPartitionReassignments|DescribeUserSCRAMCredentials) ", Field: `(Topics|Results): \[.*\], not null`,
		Why: "**ListPartitionReassignments** and **DescribeUserScramCredentials** return " +
			"CLUSTER_AUTHORIZATION_FAILED for the request; Apache Kafka repeats it for each partition or user."},
	{Asked: "^AlterShareGroupOffsets ", Field: `Topics.TopicID: "topic secret", not \[0(,0)*\]`,
		Why: "**AlterShareGroupOffsets** does not show whether an unauthorized topic exists; Apache Kafka returns its ID."},
	{Asked: `^DeleteShareGroupOffsets .*"team"`, Field: `ErrorCode: 69, not 0|Topics: null, not \[\{"ErrorCode":29,.*`,
		Why: "**AlterShareGroupOffsets** creates its group even if all topics are refused; Apache Kafka does not."},
}
