package publish

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/txn"
	"chronik/internal/remote/backup"
)

// Transactions is the part of txn.Service that a backup.Cut needs.
type Transactions interface {
	Hold(ctx context.Context, round string) error
	Decided(ctx context.Context, round string) ([]record.Decision, error)
	Owners(ctx context.Context, round string) ([]txn.Owner, error)
}

// Groups is the part of backup.Node that a backup.Cut needs.
type Groups interface {
	OffsetsWithin(context.Context, record.Decisions) ([]backup.Group, []int32, error)
}

// The names of the steps in which the nodes agree on a backup.Cut; cuts.go describes them.
const (
	stepBegin   = "begin"
	stepDecide  = "decide"
	stepPublish = "publish"
	stepEnd     = "end"
	stepWritten = "written" // only while a partition is offline; see offline.go
	stepAwait   = "await"   // not a step of a cut; see AwaitAll
	stepStatus  = "status"  // not a step of a cut; see Protection
	stepRelease = "release" // not a step of a cut; see release.go
	stepCut     = "cut"     // asks the controller's node for a whole cut; see stop.go
)

// step asks a node to take one step towards a backup.Cut (cuts.go).
type step struct {
	Name    string           `json:"name"`
	Round   string           `json:"round,omitempty"`   // the same for all steps of a cut
	Decided record.Decisions `json:"decided,omitempty"` // set in the step publish
	Error   string           `json:"error,omitempty"`   // set in the step end: why there is no cut
	Age     int64            `json:"age,omitempty"`     // set in the step await: how long ago its time is, in milliseconds
	Hurry   bool             `json:"hurry,omitempty"`   // set in the step await
	Extents []extent         `json:"extents,omitempty"` // set in the step release
	Since   record.Decisions `json:"since,omitempty"`   // set in the step written, with Decided
}

// answer is a node's result for a step. Its other fields are valid even if Error is set.
type answer struct {
	Decided   []record.Decision `json:"decided,omitempty"`
	Producers []txn.Owner       `json:"producers,omitempty"`
	// Partitions lists, by hexadecimal topic ID, the partitions that the node has published, and
	// those of __consumer_offsets that Groups covers.
	Partitions map[string][]int32 `json:"partitions,omitempty"`
	Pack       int64              `json:"pack,omitempty"` // identifies, by its time, the last pack with these partitions
	Groups     []backup.Group     `json:"groups,omitempty"`
	// Ages has the results of Publisher.Ages, in milliseconds, by topic ID.
	Ages map[string]int64 `json:"ages,omitempty"`
	// Obstacles are the errors of Uploads.Obstacle and the lost objects (audit.go), by topic ID.
	Obstacles map[string]string `json:"obstacles,omitempty"`
	Error     string            `json:"error,omitempty"`
	// Extents and More answer the step release; see released.
	Extents []extent `json:"extents,omitempty"`
	More    bool     `json:"more,omitempty"`
	// Written answers the step written: the partitions of transactions, by topic name.
	Written map[string][]int32 `json:"written,omitempty"`
}

var stepRPC = peer.RPC[*step, *answer]{Method: peer.CutStep, Request: peer.JSON[step](), Response: peer.JSON[answer]()}

// cutState is a node's knowledge of the cluster's cuts (backup.Cut).
type cutState struct {
	round   string // the name of the last attempt at a cut that has begun
	began   time.Time
	written func()
	until   time.Time // transactions that were committed before this time are in a cut, or need none
	any     bool      // a cut was written since the cluster turned cuts on
	failed  string    // why the last round wrote no cut
	// The log ends when the last written cut began, and when the last attempt began.
	ends, nextEnds map[kafka.TopicPartition]kafka.Offset
}

func (r *Publisher) call(ctx context.Context, node kafka.BrokerID, s *step) *answer {
	var a *answer
	err := errors.New("this node has no peers")
	if node == r.o.Broker {
		a, err = r.take(ctx, peer.Identity{}, s)
	} else if r.o.Peers != nil {
		a, err = stepRPC.Call(ctx, r.o.Peers, node, s)
	}
	if err != nil {
		return &answer{Error: err.Error()}
	}
	return a
}

// take runs one step towards a backup.Cut on this node, or answers a request for its status.
func (r *Publisher) take(ctx context.Context, _ peer.Identity, s *step) (*answer, error) {
	if s.Name == stepStatus {
		r.findLosses(ctx)
		return r.answerStatus(ctx), nil
	}
	if s.Name == stepRelease {
		return r.answerRelease(s.Extents), nil
	}
	a := &answer{}
	var err error
	if s.Name == stepBegin || s.Name == stepEnd {
		r.notice(s)
	} else {
		// Catch up with the metadata first: a former leader does not know what its successor has
		// committed before this step.
		err = r.o.Metadata.Barrier(ctx)
	}
	switch {
	case err != nil, s.Name == stepEnd:
	case s.Name == stepBegin:
		err = r.o.Transactions.Hold(ctx, s.Round)
	case s.Name == stepDecide:
		a.Decided, err = r.o.Transactions.Decided(ctx, s.Round)
		if err == nil {
			a.Producers, err = r.o.Transactions.Owners(ctx, s.Round)
		}
	case s.Name == stepWritten:
		err = r.answerWritten(s, a)
	case s.Name == stepAwait:
		err = r.answerAwait(ctx, s, a)
	case s.Name == stepPublish:
		err = r.publishCut(ctx, s, a)
	case s.Name == stepCut:
		err = r.answerCut(ctx)
	default:
		err = fmt.Errorf("unknown step %q", s.Name)
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a, nil
}

func (r *Publisher) notice(s *step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch c := &r.mu.cut; {
	case s.Name == stepBegin:
		c.round, c.began, c.written = s.Round, r.now(), r.o.Uploads.BeginCut()
		c.nextEnds = r.logEnds()
	case s.Error != "":
		c.failed = s.Error
	case s.Round == c.round:
		c.until, c.any, c.failed = c.began, true, ""
		c.ends = c.nextEnds
		c.written()
	}
}

// publishCut runs the publish step of a cut: it makes Run publish all partitions at once, and waits
// for that round.
func (r *Publisher) publishCut(ctx context.Context, s *step, a *answer) error {
	done := r.askRound()
	groups, partitions, failed := r.o.Groups.OffsetsWithin(ctx, s.Decided)
	a.Groups, a.Partitions = groups, map[string][]int32{}
	if topic := r.o.Metadata.Image().Topic(kafka.OffsetsTopic); topic != nil {
		a.Partitions[topic.ID.Hex()] = partitions
	}
	// Report tiered partitions that are never published as done, so that the round does not wait
	// for them. Only the leader can tell: the cause may be its own log.cleanup.policy=compact.
	for p := range r.o.Partitions {
		if _, _, leads := p.Leader(); leads && p.Config().RemoteStorage && !Publishes(p.Config()) {
			a.Partitions[p.ID().Topic.Hex()] = append(a.Partitions[p.ID().Topic.Hex()], p.ID().Partition)
		}
	}
	select {
	case o := <-done:
		for _, id := range r.inCut(s.Round, o.published) {
			a.Partitions[id.Topic.Hex()], a.Pack = append(a.Partitions[id.Topic.Hex()], id.Partition), o.pack
		}
		if o.err != nil {
			return o.err
		}
		return failed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// outcome is the result of one round in which this node has published its partitions.
type outcome struct {
	// published are the partitions whose records are in the bucket up to the high watermark at the
	// start of the round.
	published []kafka.TopicPartition
	pack      int64 // the time of the last pack
	err       error
}
