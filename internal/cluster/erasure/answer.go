package erasure

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// Finding is what one node knows of an erasure in one place.
type Finding struct {
	// Waiting tells people why the node may still have the records, and what to do about it. It is
	// empty if the node has none.
	Waiting string `json:"waiting,omitempty"`
	// Notes are added to the receipt. They name what chronik cannot reach or check.
	Notes []string `json:"notes,omitempty"`
	// Version matters only if the node can copy the records from another one. It must then change
	// whenever a copy may have come and gone since the last check.
	Version uint64 `json:"version,omitempty"`
}

// Check answers for a pending erasure of an image. It must be quick, and is called for one erasure
// at a time. What it has not looked at yet counts as waiting.
type Check func(ctx context.Context, img *metadata.Image, e *metadata.Erasure) Finding

// checkRPC is described in internal/cluster/peer/format-peer.md.
var checkRPC = peer.RPC[*question, *answer]{
	Method: peer.CheckErasures, Request: peer.JSON[question](), Response: peer.JSON[answer](),
}

type question struct {
	Offset metadata.Offset `json:"offset"` // the node answers with an image at least this new
}

type answer struct {
	Erasures map[metadata.ErasureID]report `json:"erasures"`
}

// report is a node's answer for one erasure.
type report struct {
	Layout uint64             `json:"layout"`
	Places map[string]Finding `json:"places"`
}

// answer runs this node's checks for all pending erasures.
func (r *Receipts) answer(ctx context.Context, q *question) (*answer, error) {
	if err := r.o.Metadata.WaitApplied(ctx, q.Offset); err != nil {
		return nil, err
	}
	if err := r.answering.TakeOrEnd(ctx); err != nil {
		return nil, err
	}
	defer r.answering.Free()
	img := r.o.Metadata.Image()
	a := &answer{Erasures: map[metadata.ErasureID]report{}}
	for e := range img.PendingErasures() {
		places := map[string]Finding{}
		for name, checks := range r.o.Checks {
			if len(checks) > 0 {
				places[name] = runChecks(ctx, checks, img, e)
			}
		}
		a.Erasures[e.ID] = report{Layout: img.ErasureLayout(e), Places: places}
	}
	return a, ctx.Err()
}

// runChecks runs all checks of a place, because a check may also hasten its work.
func runChecks(ctx context.Context, checks []Check, img *metadata.Image, e *metadata.Erasure) (all Finding) {
	for _, check := range checks {
		f, err := contain.Get(func() (Finding, error) { return check(ctx, img, e), nil })
		if err != nil {
			f.Waiting = "a check has failed: " + err.Error()
		}
		all.Waiting = cmp.Or(all.Waiting, f.Waiting)
		all.Notes = append(all.Notes, f.Notes...)
		all.Version = all.Version*31 + f.Version
	}
	return all
}

// WithoutBucket returns the check for the bucket and the tables on a node that has no bucket. It
// waits if the metadata show that the cluster has had one for the erasure's topics.
func WithoutBucket(node kafka.BrokerID) Check {
	return func(_ context.Context, img *metadata.Image, e *metadata.Erasure) Finding {
		topics := e.Topics
		if len(topics) == 0 { // the receipt is only about what the search could not read
			topics = lists.Map(e.Searched, func(id kafka.TopicID) metadata.ErasedTopic {
				return metadata.ErasedTopic{ID: id, Name: topicName(img, e, id)}
			})
		}
		for _, t := range topics {
			topic := img.TopicByID(t.ID)
			hasTable := topic != nil && strings.TrimSpace(topic.Config[config.TableKey]) == config.TableIceberg
			if hasTable || topic != nil && img.HasTier(topic) || img.HasDroppedTier(t.ID) {
				why := fmt.Sprintf("topic %s uses a bucket, but node %d has none; set bucket there", t.Name, node)
				return Finding{Waiting: why + metadata.NeedsOperator}
			}
		}
		return Finding{}
	}
}
