package transactions

import "chronik/test/oracle/pair"

// Known lists the intended differences from Apache Kafka; docs/reference/compatibility.md is
// generated from it.
var Known = []pair.Difference{
	{Asked: `^ListTransactions .*"DurationFilterMillis":3600000`, Field: `TransactionStates: .*`,
		Why: "**ListTransactions** filtered by duration returns only open transactions; " +
			"Apache Kafka also returns transactional IDs with no open transaction, as if one had started in 1970."},
}
