package web

import (
	"context"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/refused"
)

// RefusalsPath is where other nodes get this node's recent refusals of clients.
const RefusalsPath = "/node/refusals"

// refusalsWait is short, because refusals only add to an answer.
const refusalsWait = 500 * time.Millisecond

// ClientRefusals returns the recent refusals on all live nodes, the newest first. missing says why
// there may be more; "" if there are none. Without DESCRIBE on the cluster, the request's client
// learns of other users only that someone was refused, and only in its own topics and groups.
func (r *Request) ClientRefusals() (all []api.ClientRefusal, missing string) {
	n := r.node
	if n.Refusals == nil {
		return nil, "the node is starting"
	}
	ctx, cancel := context.WithTimeout(r.Context(), refusalsWait)
	defer cancel()
	brokers := slices.Collect(n.Metadata.Image().Brokers())
	answers, errs := make([][]api.ClientRefusal, len(brokers)), make([]error, len(brokers))
	var calls contain.Group
	for i, b := range brokers {
		if b.ID == n.NodeID {
			answers[i] = n.Refusals.Recent()
		} else if !b.Fenced {
			calls.Go(func() { errs[i] = r.Client.Get(ctx, b.ID, RefusalsPath, &answers[i]) })
		}
	}
	calls.Wait()
	topics, groups := r.Describable(acl.Topic), r.Describable(acl.Group)
	for i, b := range brokers {
		if errs[i] != nil {
			missing = fmt.Sprintf("node %d has not reported its refusals: it is slow or unreachable", b.ID)
		}
		for _, e := range answers[i] {
			if e.Node = b.ID; e.Error == api.Forgotten {
				missing = fmt.Sprintf("node %d has refused more clients than it can remember", b.ID)
				continue
			}
			if !r.DescribesCluster && e.User != r.Client.Principal {
				missing = "the clients of other users are shown only with the permission DESCRIBE on the cluster"
				e.Client, e.Host, e.Detail = "", "", ""
				if (e.Topic != "" && !topics(e.Topic)) || (e.Group != "" && !groups(e.Group)) {
					continue
				}
			}
			all = append(all, r.shownRefusal(e))
		}
	}
	refused.Sort(all)
	return all, missing
}

// shownRefusal removes what the request's client may not see: users, the node's files, and the
// parts of a record that an error can quote.
func (r *Request) shownRefusal(e api.ClientRefusal) api.ClientRefusal {
	if !r.DescribesCluster {
		e.User = ""
	}
	switch e.Error {
	case kafka.ErrKafkaStorageError.Name, kafka.ErrUnknownServerError.Name:
		e.Detail = r.ShownFailure(e.Detail)
	case kafka.ErrInvalidRecord.Name:
		if r.MayReadRecords(e.Topic) != nil {
			e.Detail = "the cause is shown to those who may read the topic's records"
		}
	}
	return e
}
