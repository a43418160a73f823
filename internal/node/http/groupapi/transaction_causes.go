package groupapi

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
)

// offsetsPatience is how long a client may take from AddOffsetsToTxn to TxnOffsetCommit. All
// clients send both in one call of the application, so only a failover comes between them.
const offsetsPatience = 5 * time.Second

// librdkafkaHang is the remedy for a client's fault; see kafkaapi/returning.go.
const librdkafkaHang = "librdkafka 2.16 hangs in send_offsets_to_transaction after a node has restarted, " +
	"or while the group's coordinator is down. Restart the application, " +
	"and set connections.max.idle.ms=10000 in its producer, which ends such a wait"

// explainProducer adds what has stopped the producer of a transactional ID, now or earlier.
func explainProducer(v *api.TransactionView, d *txn.Description, now time.Time) {
	if silence := now.Sub(time.UnixMilli(d.Updated)); silence >= offsetsPatience && lacksOffsets(v) {
		const text = "its producer began to commit offsets %v ago, but has not sent them: %s"
		v.Causes = append(v.Causes, fmt.Sprintf(text, silence.Round(time.Second), librdkafkaHang))
	}
	switch timeout := v.TimeoutText(now); {
	case d.TimedOut():
		v.Causes = append(v.Causes, timeout)
		if d.Fencings.Timeout.AfterOffsets {
			v.Notes = append(v.Notes,
				"its producer had begun to commit offsets, and may still hang there: "+librdkafkaHang)
		}
	case timeout != "":
		v.Notes = append(v.Notes, timeout)
	}
	if replaced := v.ReplacedText(now); replaced != "" {
		v.Notes = append(v.Notes, replaced)
	}
}

// lacksOffsets reports whether an open transaction includes a group's partition of
// __consumer_offsets, but has written nothing there.
func lacksOffsets(v *api.TransactionView) bool {
	return v.State == txn.Ongoing.String() && slices.ContainsFunc(v.Partitions, func(p api.TransactionPartition) bool {
		return p.Topic == kafka.OffsetsTopic && p.Start == kafka.NoOffset && p.Unknown == ""
	})
}
