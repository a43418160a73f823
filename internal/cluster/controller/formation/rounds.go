package formation

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/controller/inbox"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// bootstrap is the state of one Bootstrap. The fields from mustJoin on belong to Bootstrap's
// goroutine; other goroutines post to the inbox.
type bootstrap struct {
	o       Options
	self    metadata.Voter
	list    string // the configured voters, as voterList formats them
	voter   bool   // this node is a configured voter
	lowest  bool   // this node is the voter with the lowest ID
	targets []target
	inbox   *inbox.Inbox
	over    chan struct{} // closed when Bootstrap returns
	calls   sync.WaitGroup
	calling context.Context // the context of all calls to other nodes

	mustJoin bool                        // an earlier process of this node was joining
	asked    map[kafka.BrokerID][16]byte // the incarnation that each broker's last Hello came from
	lowestAt [16]byte                    // data directory of the node at the address of the voter with the lowest ID
	// challenge is the random value last sent to the voter with the lowest ID, and bound is that
	// voter's data directory. A Form request is accepted only from that directory and with that
	// challenge, so a delayed Form of an earlier attempt has no effect.
	challenge []byte
	bound     [16]byte
	formation *pb.ClusterFormed // the cluster's first record; set once it is durable here

	forming bool // this node has sent Form requests, and waits for the other voters to confirm

	round    round
	timeouts int // number of rounds in which an answer timed out
	retries  int // number of rounds since another node changed its state
	timer    clock.Timer
	waiting  string // the reason for waiting that was last logged
	logged   time.Time
	since    time.Time // when the wait began
	result   *Start
	err      error
}

// round is one round of Hello requests to all targets.
type round struct {
	number  int
	answers []helloResult // one answer for each target
	open    int
}

// replaced reports whether an answer is from a node that a recovery has left behind, according to
// another answer.
func (r *round) replaced(s helloResult) bool {
	return slices.ContainsFunc(r.answers, func(other helloResult) bool { return other.from.Lineage().Replaces(s.from.Lineage()) })
}

type helloResult struct {
	from   peer.Identity
	answer *pb.HelloAnswer
	err    error
}

// run sends rounds of Hello until it is known which cluster this node belongs to.
func (b *bootstrap) run(ctx context.Context) (Start, error) {
	calling, cancel := context.WithCancel(ctx)
	b.calling = calling
	defer b.calls.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, b.inbox.Close)
	defer stop()
	b.timer = b.o.Clock.AfterFunc(0, func() { b.inbox.Post(func() { b.ask(calling) }) })
	defer func() { b.timer.Stop() }()
	for {
		events, open := b.inbox.Take(nil)
		if !open {
			return Start{}, fmt.Errorf("no cluster found: %s: %w", b.waitingFor(), ctx.Err())
		}
		for _, event := range events {
			event()
			if b.err != nil {
				return Start{}, b.err
			}
			if b.result != nil {
				return *b.result, nil
			}
		}
	}
}

// end stops the bootstrap. Hello and Form requests are then answered with "this node is starting".
func (b *bootstrap) end() {
	close(b.over)
	b.inbox.Close()
}

// inside runs f on Bootstrap's goroutine and returns its result; fallback if Bootstrap has ended.
func inside[T any](ctx context.Context, b *bootstrap, f func() T, fallback T) T {
	result := make(chan T, 1)
	if !b.inbox.Post(func() { result <- f() }) {
		return fallback
	}
	select {
	case value := <-result:
		return value
	case <-b.over:
	case <-ctx.Done():
	}
	select { // f may have run just before the end; prefer its result
	case value := <-result:
		return value
	default:
		return fallback
	}
}

// ask begins a round: it sends a Hello to all targets.
func (b *bootstrap) ask(ctx context.Context) {
	if b.round.open > 0 || b.forming || ctx.Err() != nil {
		return
	}
	b.round = round{number: b.round.number + 1, answers: make([]helloResult, len(b.targets)), open: len(b.targets)}
	number, timeouts := b.round.number, b.timeouts
	hello := &pb.Hello{Voters: b.list}
	for i, t := range b.targets {
		b.calls.Go(func() {
			within, cancel := context.WithTimeout(ctx, pace.Backoff(answerTimeout, answerMax, timeouts))
			defer cancel()
			result := b.hello(within, t, hello)
			if result.err != nil && within.Err() != nil {
				b.inbox.Post(func() { b.timeouts = timeouts + 1 })
			}
			b.inbox.Post(func() { b.answered(ctx, number, i, result) })
		})
	}
}

// hello sends a Hello to one target.
func (b *bootstrap) hello(ctx context.Context, t target, hello *pb.Hello) helloResult {
	from, answer, err := b.o.Transport.Hello(ctx, t.address, hello)
	if err != nil {
		return helloResult{err: err}
	}
	if t.id != kafka.NoLeader && from.Broker != t.id {
		return helloResult{err: fmt.Errorf("the node at this address is broker %d", from.Broker)}
	}
	return helloResult{from: from, answer: answer}
}

func (b *bootstrap) answered(ctx context.Context, number, i int, s helloResult) {
	if number != b.round.number {
		return
	}
	b.round.answers[i] = s
	if s.err == nil && len(b.o.Voters) > 0 && s.from.Broker == b.o.Voters[0].ID && b.targets[i].id == s.from.Broker {
		b.lowestAt = s.from.Directory
	}
	if b.round.open--; b.round.open == 0 {
		b.conclude(ctx)
	}
}

// conclude evaluates the answers of a finished round.
func (b *bootstrap) conclude(ctx context.Context) {
	if b.formation != nil || b.result != nil {
		return
	}
	var member *pb.HelloAnswer
	for _, s := range b.round.answers {
		if s.answer.GetState() != pb.HelloAnswer_MEMBER || b.round.replaced(s) {
			continue
		}
		if member != nil && member.GetClusterId() != s.answer.GetClusterId() {
			b.err = fmt.Errorf("cluster.voters or cluster.join names nodes of two clusters, %s and %s",
				member.GetClusterId(), s.answer.GetClusterId())
			return
		}
		member = cmp.Or(member, s.answer)
	}
	switch {
	case member != nil:
		b.found(member)
	case b.lowest && !b.mustJoin && b.obstacle() == "":
		b.form(ctx)
		return
	default:
		b.wait()
	}
	if b.result == nil && b.err == nil {
		b.again(ctx)
	}
}

// again begins another round after a growing delay.
func (b *bootstrap) again(ctx context.Context) {
	b.arm(ctx, pace.Backoff(roundMin, roundMax, b.retries))
	b.retries++
}

// soon begins another round shortly, because another node has changed its state.
func (b *bootstrap) soon(ctx context.Context) {
	if b.retries = 0; b.round.open == 0 {
		b.arm(ctx, roundSoon)
	}
}

func (b *bootstrap) arm(ctx context.Context, wait time.Duration) {
	b.timer.Stop()
	b.timer = b.o.Clock.AfterFunc(wait, func() { b.inbox.Post(func() { b.ask(ctx) }) })
}

// NewDiskAdvice is appended to the warnings about a broker that returns with another data
// directory.
const NewDiskAdvice = "If its disk is only not mounted, stop the node, mount the disk and start it again"

// found handles the answer of a node that already belongs to a cluster. This node becomes a voter
// if it is one of the cluster's founding voters, and otherwise joins the cluster.
func (b *bootstrap) found(member *pb.HelloAnswer) {
	formation, err := metadata.VotersOf(member.GetFormation().GetVoters())
	if err == nil && !b.mustJoin && b.listed(formation) && !member.GetUsersMissing() {
		var current []metadata.Voter
		if current, err = metadata.VotersOf(member.GetCurrent()); err == nil && b.listed(current) {
			b.o.Logger.Info("this node is a voter of the formed cluster", "cluster", member.GetClusterId())
			b.write(member.GetFormation())
			return
		}
	}
	members, memberErr := metadata.VotersOf(member.GetMembers())
	if err = cmp.Or(err, memberErr); err != nil {
		b.o.Logger.Warn("invalid answer from a member of the cluster", "cluster", member.GetClusterId(), "error", err)
		return
	}
	if len(members) == 0 {
		b.o.Logger.Warn("waiting to join a cluster that was formed without this node: no member has registered a "+
			"cluster address yet, as after running as a single node", "cluster", member.GetClusterId())
		return
	}
	b.o.Logger.Info("joining the cluster", "cluster", member.GetClusterId(), "members", len(members))
	if slices.ContainsFunc(members, func(m metadata.Voter) bool { return m.ID == b.self.ID && m.Directory != b.self.Directory }) {
		b.o.Logger.Warn("this node was a member with another data directory; "+
			"its new, empty one is filled from the other nodes. "+NewDiskAdvice, "cluster", member.GetClusterId())
	}
	b.o.Transport.SetClusterID(member.GetClusterId())
	b.o.Transport.Join(members)
	b.result = &Start{Join: true, ClusterID: member.GetClusterId()}
}

// listed reports whether the voters include this node with its current data directory.
func (b *bootstrap) listed(voters []metadata.Voter) bool {
	return slices.ContainsFunc(voters, func(v metadata.Voter) bool { return v.ID == b.self.ID && v.Directory == b.self.Directory })
}

// write stores the cluster's first record and then the cluster ID, both durably. From then on this
// node belongs to the cluster.
func (b *bootstrap) write(formation *pb.ClusterFormed) {
	err := metadata.CheckFormation(formation)
	if err == nil {
		err = b.o.Log.Write(formation)
	}
	if err == nil {
		b.formation = formation
		err = b.belong(formation.GetClusterId())
	}
	if err != nil {
		b.err = err
		return
	}
	b.result = &Start{}
}

// belong stores the cluster ID durably, and announces it to the peers.
func (b *bootstrap) belong(clusterID string) error {
	if b.o.SetClusterID != nil {
		if err := b.o.SetClusterID(clusterID); err != nil {
			return err
		}
	}
	b.o.Transport.SetClusterID(clusterID)
	return nil
}

// wait logs which nodes are missing, whenever that changes, and again at intervals of waitingLog.
func (b *bootstrap) wait() {
	text := b.waitingFor()
	now := b.o.Clock.Now()
	if text == b.waiting && now.Sub(b.logged) < waitingLog {
		return
	}
	if b.since.IsZero() {
		b.since = now
	}
	b.waiting, b.logged = text, now
	level := slog.LevelInfo // no warning at first: nodes that start together wait for one another
	if now.Sub(b.since) >= waitingWarn {
		level = slog.LevelWarn
	}
	b.o.Logger.Log(context.Background(), level, "not part of a cluster yet: "+text)
}

func (b *bootstrap) waitingFor() string {
	if text := b.obstacle(); text != "" {
		return text
	}
	if b.lowest {
		return "waiting for all voters to confirm the cluster"
	}
	if b.mustJoin || !b.voter || len(b.o.Voters) == 1 {
		return "no member of the cluster answers"
	}
	return fmt.Sprintf("waiting for broker %d to form it", b.o.Voters[0].ID)
}

// obstacle returns why the voter with the lowest ID cannot form the cluster; "" if it can.
func (b *bootstrap) obstacle() string {
	var missing []string
	for i, s := range b.round.answers {
		t := b.targets[i]
		if t.id == kafka.NoLeader && b.voter {
			continue // the node at the address in cluster.join need not agree
		}
		switch {
		case s.err != nil:
			missing = append(missing, fmt.Sprintf("waiting for %s (%v)", t, s.err))
		case s.answer == nil:
			missing = append(missing, fmt.Sprintf("waiting for %s", t))
		case s.answer.GetState() != pb.HelloAnswer_EMPTY:
			missing = append(missing, fmt.Sprintf("waiting for %s, which is starting", t))
		case s.answer.GetVoters() != b.list:
			missing = append(missing, fmt.Sprintf("%s has cluster.voters %q, this node has %q", t, s.answer.GetVoters(), b.list))
		case b.lowest && b.o.FirstUser != nil && !s.from.Release.Supports(compat.SuperUsers):
			missing = append(missing, fmt.Sprintf("%s runs %s, which cannot form a cluster with the first user %s: upgrade it",
				t, s.from.Release, b.o.FirstUser.Name))
		case b.lowest && len(s.answer.GetChallenge()) == 0:
			missing = append(missing, fmt.Sprintf("%s is not ready: %s", t, s.answer.GetReason()))
		}
	}
	if len(b.round.answers) == 0 {
		return "no node was contacted yet"
	}
	return strings.Join(missing, "; ")
}
