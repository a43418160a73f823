package txntest

import "github.com/twmb/franz-go/pkg/kmsg"

// CommitRequest returns the EndTxn of this kind of producer, for tests that send their own
// requests.
func (k Kind) CommitRequest(id string, producerID int64, epoch int16) kmsg.Request {
	req := &kmsg.EndTxnRequest{Version: 5, TransactionalID: id, ProducerID: producerID, ProducerEpoch: epoch, Commit: true}
	if k == OneEpoch {
		req.Version = 3
	}
	return req
}
