package txntest

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/testing/testkit"
)

// Kind is a kind of transactional producer. Its value is a valid name of a topic.
type Kind string

const (
	// NewEpochs gets a new epoch for each transaction, as franz-go and Java 4 do.
	NewEpochs Kind = "new-epochs"
	// OneEpoch keeps its epoch, as librdkafka and all clients before KIP-890 do.
	OneEpoch Kind = "one-epoch"
)

// Kinds are both kinds.
var Kinds = [...]Kind{NewEpochs, OneEpoch}

// InTurn returns the kind of the nth of several producers. Those with odd numbers keep their epoch.
func InTurn(n int) Kind { return Kinds[n%len(Kinds)] }

// Versions returns the option for the API versions of the kind.
func (k Kind) Versions() kgo.Opt {
	versions := kversion.Stable()
	if k == OneEpoch { // those of librdkafka
		for key, highest := range map[kmsg.Key]int16{kmsg.Produce: 10, kmsg.AddPartitionsToTxn: 0, kmsg.EndTxn: 1, kmsg.TxnOffsetCommit: 3} {
			versions.SetMaxKeyVersion(key.Int16(), highest)
		}
	}
	return kgo.MaxVersions(versions)
}

// Producer returns the options of a producer with a transactional ID, followed by opts.
func (k Kind) Producer(id string, opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{k.Versions(), kgo.TransactionalID(id)}, opts...)
}

// Alternate writes transactions, each with a record for each of its words. It commits the first,
// aborts the second, commits the third, and so on. It verifies that the epochs suit the kind.
func (k Kind) Alternate(t testing.TB, client *kgo.Client, topic string, transactions ...string) {
	t.Helper()
	ctx := testkit.Context(t, time.Minute)
	var before *kgo.Record
	for i, words := range transactions {
		var records []*kgo.Record
		for word := range strings.FieldsSeq(words) {
			records = append(records, &kgo.Record{Topic: topic, Value: []byte(word)})
		}
		err := client.BeginTransaction()
		if err == nil {
			err = client.ProduceSync(ctx, records...).FirstErr()
		}
		if err == nil {
			err = client.EndTransaction(ctx, i%2 == 0)
		}
		if err != nil {
			t.Fatalf("%s, transaction %q: %v", k, words, err)
		}
		r := records[0]
		if before != nil && (r.ProducerID != before.ProducerID || (r.ProducerEpoch == before.ProducerEpoch) != (k == OneEpoch)) {
			t.Fatalf("%s: producer %d in epoch %d follows producer %d in epoch %d", k, r.ProducerID, r.ProducerEpoch, before.ProducerID, before.ProducerEpoch)
		}
		before = r
	}
}
