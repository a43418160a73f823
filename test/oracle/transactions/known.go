package transactions

import "chronik/test/oracle/pair"

// Known lists the intended differences from Apache Kafka; docs/reference/compatibility.md is
// generated from it.
var Known = []pair.Difference{
	{Asked: `^ListTransactions .*"DurationFilterMillis":3600000`, Field: `TransactionStates: .*`,
		Why: "**ListTransactions**: if the request filters by duration, chronik returns only open transactions. Apache Kafka " +
			"also returns transactional IDs that have no open transaction, because it treats them as having a transaction " +
			"that started in 1970."},
}
