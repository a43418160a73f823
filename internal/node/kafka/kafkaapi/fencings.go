package kafkaapi

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/txn"
	httpapi "chronik/internal/node/http/api"
)

// fencingsTag is an empty tagged field of a DescribeTransactions request, and a tagged field with
// JSON on each transaction in its response. Earlier releases and Apache Kafka ignore it.
const fencingsTag = 10_000

// AskForFencings returns a request for the coordinator of a transactional ID. [FencingsIn] reads
// the response.
func AskForFencings(id string) *kmsg.DescribeTransactionsRequest {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.TransactionalIDs = []string{id}
	req.UnknownTags.Set(fencingsTag, []byte{})
	return req
}

// FencingsIn returns the fencings in a response; the zero value if it has none.
func FencingsIn(resp *kmsg.DescribeTransactionsResponse) (f httpapi.Fencings, err error) {
	for i := range resp.TransactionStates {
		if text, ok := tagged(&resp.TransactionStates[i].UnknownTags, fencingsTag); ok {
			if err := json.Unmarshal(text, &f); err != nil {
				return f, fmt.Errorf("decode the fencings of a transactional ID: %w", err)
			}
		}
	}
	return f, nil
}

// FencingsOf converts the coordinator's fencings.
func FencingsOf(known txn.Fencings) (f httpapi.Fencings) {
	if known.Replaced > 0 {
		f.ReplacedAt = new(time.UnixMilli(known.Replaced).UTC())
	}
	if t := known.Timeout; t != nil {
		f.TimedOutAt, f.TimedOutAfterMillis = new(time.UnixMilli(t.At).UTC()), t.After
	}
	return f
}
