package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
)

// groups are the consumer groups of a run. Their members join, consume the producers' records,
// commit, crash, pause, leave, return and are replaced. A reader follows the coordinators' log.
type groups struct {
	*workload
	all     []*groupHistory
	members []*member
	log     *coordinatorLog
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	topicID kafka.TopicID // of the consumed topic
}

// startGroups creates __consumer_offsets and starts the members.
func (w *workload) startGroups() *groups {
	g := &groups{workload: w}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	if !g.createOffsets() {
		return g
	}
	g.topicID = g.nodes[0].image().Topic(topic).ID
	g.log = newCoordinatorLog(g)
	rng := rand.New(rand.NewPCG(w.plan.seed, 0x67726f7570))
	for i, kind := range w.plan.groups {
		h := newGroupHistory(w.cluster, fmt.Sprintf("group-%d", i+1), kind)
		g.all = append(g.all, h)
		for range 2 + rng.IntN(2) {
			m := &member{groups: g, group: h, number: len(g.members) + 1, rng: rand.New(rand.NewPCG(w.plan.seed, uint64(len(g.members))+7000))}
			if rng.IntN(3) == 0 {
				m.instance = fmt.Sprintf("instance-%d", m.number)
			}
			g.members = append(g.members, m)
		}
	}
	g.running.Go(func() { g.log.follow(g.ctx) })
	for _, m := range g.members {
		g.running.Go(m.live)
	}
	return g
}

// membersMax is the maximum number of group members in a run.
const membersMax = 9

func memberIP(number int) string { return fmt.Sprintf("10.0.2.%d", number) }

// clientIPs are the client machines that network faults affect.
func clientIPs() []string {
	var ips []string
	for i := range clientsMax {
		ips = append(ips, clientIP(i+1))
	}
	for i := range membersMax {
		ips = append(ips, memberIP(i+1))
	}
	return ips
}

func (g *groups) createOffsets() bool {
	c := newCaller(g.cluster, g.net.Host(clientIP(clientsMax)).Boot(), "first")
	defer c.close()
	var err error
	for range 20 {
		if _, err = c.coordinator(1, "group-1"); err == nil {
			return true
		}
		time.Sleep(500 * time.Millisecond)
	}
	g.fail("invariant 23: no coordinator: %v", err)
	return false
}

// settleLimit is how long groups may take, after all faults and the last record, until each
// partition has one owner and everything is consumed and committed (invariants 16 and 17).
const settleLimit = time.Minute

// settle waits for the groups to settle and ends the members.
func (g *groups) settle() {
	defer g.running.Wait()
	defer g.cancel()
	if len(g.all) == 0 {
		return
	}
	ends := g.ends(topic, g.plan.partitions)
	if ends == nil {
		return
	}
	for _, h := range g.all {
		began := time.Now()
		var why string
		if !within(settleLimit, 100*time.Millisecond, func() bool {
			why = g.unsettled(h, ends)
			return why == ""
		}) {
			g.fail("invariant 16: group %[2]s not settled %[1]v after the last fault: %[3]s", settleLimit, h.name, why)
			return
		}
		g.trace.note("group %s settled after %v", h.name, time.Since(began))
		for p, end := range ends {
			if at := h.missed(int32(p), end); at >= 0 {
				g.fail("invariant 17: no member of group %s received offset %d of %s-%d (end offset %d)", h.name, at, topic, p, end)
			}
		}
	}
	g.log.catchUp()
}

// check checks the whole history, after members and reader have ended.
func (g *groups) check() {
	if g.log == nil || g.log.reader == nil {
		return
	}
	for _, h := range g.all {
		g.log.compare(h)
	}
	g.log.checkFold()
}

// ends returns the end offsets of a topic.
func (g *groups) ends(topic string, partitions int) []int64 {
	client := g.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	listed, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err == nil {
		err = listed.Error()
	}
	if err != nil {
		g.fail("invariant 23: cannot list the end offsets of %s: %v", topic, err)
		return nil
	}
	ends := make([]int64, partitions)
	for p := range ends {
		if o, ok := listed.Lookup(topic, int32(p)); ok {
			ends[p] = o.Offset
		}
	}
	return ends
}

// unsettled returns the first reason why a group has not settled, or "".
func (g *groups) unsettled(h *groupHistory, ends []int64) string {
	owners := make([]string, len(ends))
	others, byRegex := map[place]string{}, false
	epochs := map[int32]bool{}
	for _, m := range g.members {
		if m.group != h {
			continue
		}
		s := m.state()
		if !s.joined {
			return fmt.Sprintf("member %d has not joined", m.number)
		}
		epochs[s.epoch] = true
		byRegex = byRegex || s.byRegex
		for _, o := range s.others {
			if others[o] != "" {
				return fmt.Sprintf("%s has the owners %s and %s", o, others[o], s.name)
			}
			others[o] = s.name
		}
		for i, p := range s.owned {
			if owners[p] != "" {
				return fmt.Sprintf("%s-%d has the owners %s and %s", topic, p, owners[p], s.name)
			}
			owners[p] = s.name
			if s.committed[i] != ends[p] {
				return fmt.Sprintf("%s committed offset %d of %s-%d (end offset %d)", s.name, s.committed[i], topic, p, ends[p])
			}
		}
	}
	if slices.Contains(owners, "") {
		return fmt.Sprintf("the owners of the partitions of %s are %s", topic, strings.Join(owners, ", "))
	}
	if len(epochs) > 1 {
		return fmt.Sprintf("its members are in %d generations", len(epochs))
	}
	return g.unsettledOthers(others, byRegex)
}

// unsettledOthers checks the owners of the other topics that match the regular expression.
func (g *groups) unsettledOthers(owners map[place]string, wanted bool) string {
	there := 0
	for t := range g.nodes[0].image().Topics() {
		if !wanted || !strings.HasPrefix(t.Name, extraPrefix) {
			continue
		}
		for p := range int32(t.Partitions.Len()) {
			if there++; owners[place{t.ID, p}] == "" {
				return fmt.Sprintf("partition %d of %s, which matches %s, has no owner", p, t.Name, topicPattern)
			}
		}
	}
	if there != len(owners) {
		return fmt.Sprintf("topics that match %s have %d partitions, but members own %v", topicPattern, there, owners)
	}
	return ""
}

// groupHistory records the requests and responses of a group's members.
type groupHistory struct {
	cluster *cluster
	name    string
	kind    groupKind
	mu      struct {
		sync.Mutex
		attempts []*attempt
		events   []offsetEvent
		owners   map[ownership]string // classic: the receiver of a partition in SyncGroup
		synced   []synced
		holders  map[place]*membership // KIP-848: members that received a partition and have not released it
		done     map[int32][]bool      // processed offsets by partition
	}
}

func newGroupHistory(c *cluster, name string, kind groupKind) *groupHistory {
	h := &groupHistory{cluster: c, name: name, kind: kind}
	h.mu.owners, h.mu.holders, h.mu.done = map[ownership]string{}, map[place]*membership{}, map[int32][]bool{}
	return h
}

// attempt is a commit of one partition's offset. Its number is stored as the offset's metadata,
// which identifies the attempt in the log and in fetches.
type attempt struct {
	number    int
	member    string // ID
	epoch     int32  // generation, or member epoch
	partition int32
	offset    int64
	outcome   outcome
	code      int16
}

type outcome int8

const (
	unknownOutcome outcome = iota
	ackedOutcome
	refusedOutcome
)

func (a *attempt) String() string {
	return fmt.Sprintf("commit %d (offset %d of %s-%d by %s in generation %d)", a.number, a.offset, topic, a.partition, a.member, a.epoch)
}

// offsetEvent is a committed offset that a client learned, from a commit's acknowledgement or a
// fetch.
type offsetEvent struct {
	begin, end time.Time
	partition  int32
	attempt    int // -1 for no committed offset
	fetched    bool
}

type ownership struct {
	generation int32
	partition  int32
}

// synced is a response to SyncGroup.
type synced struct {
	generation int32
	member     string
	partitions []int32
}

// committing records an attempt before it is sent.
func (h *groupHistory) committing(member string, epoch, partition int32, offset int64) *attempt {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := &attempt{number: len(h.mu.attempts), member: member, epoch: epoch, partition: partition, offset: offset}
	h.mu.attempts = append(h.mu.attempts, a)
	return a
}

// refusals are the error codes of commits that were not applied and never will be.
var refusals = []int16{22, 25, 27, 69, 82, 110, 113}

// answered records the result of an attempt that was sent at began.
func (h *groupHistory) answered(a *attempt, code int16, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a.code = code
	switch {
	case code == 0:
		a.outcome = ackedOutcome
		if h.kind != migratingGroup {
			h.cluster.occurred([]behaviour{classicGroup: classicCommit, consumerGroup: consumerCommit}[h.kind])
		}
		h.mu.events = append(h.mu.events, offsetEvent{begin: began, end: time.Now(), partition: a.partition, attempt: a.number})
	case slices.Contains(refusals, code):
		a.outcome = refusedOutcome
	}
}

// fetched checks a committed offset from a fetch: the offset must have been sent by a member and
// not refused (invariant 15).
func (h *groupHistory) fetched(who string, partition int32, offset int64, metadata string, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := offsetEvent{begin: began, end: time.Now(), partition: partition, attempt: -1, fetched: true}
	if offset > 0 || offset == 0 && metadata != "" { // the start offset of an empty partition counts as none
		n, err := strconv.Atoi(metadata)
		if err != nil || n < 0 || n >= len(h.mu.attempts) {
			h.cluster.fail("invariant 15: %s fetched for group %s the offset %d of %s-%d with unknown metadata %q",
				who, h.name, offset, topic, partition, metadata)
			return
		}
		a := h.mu.attempts[n]
		if a.partition != partition || a.offset != offset || a.outcome == refusedOutcome {
			h.cluster.fail("invariant 15: %s fetched for group %s the offset %d of %s-%d from %v, which failed with code %d",
				who, h.name, offset, topic, partition, a, a.code)
		}
		e.attempt = n
	}
	h.mu.events = append(h.mu.events, e)
}

// sync records a response to SyncGroup: a partition has one owner per generation (invariant 16).
// Owners are identified by name, because a member with the group.instance.id of an owner replaces
// that owner.
func (h *groupHistory) sync(owner, member string, generation int32, partitions []int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.synced = append(h.mu.synced, synced{generation, member, slices.Clone(partitions)})
	if h.kind == migratingGroup { // generations may restart while the group has no members; the log is checked instead
		return
	}
	for _, p := range partitions {
		key := ownership{generation, p}
		if before, ok := h.mu.owners[key]; ok && before != owner {
			h.cluster.fail("invariant 16: in generation %d of group %s both %s and %s received %s-%d", generation, h.name, before, owner, topic, p)
		}
		h.mu.owners[key] = owner
	}
}

// given records that a KIP-848 member received a partition. If the previous holder has not released
// the partition, that holder must have left the group; isMember reports a violation if it is still
// a member (invariant 16).
func (h *groupHistory) given(to *membership, what place) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if before := h.mu.holders[what]; before != nil && before != to {
		before.conflict = fmt.Sprintf("%s received %s", to, what)
		before.conflictAt = time.Now()
	}
	h.mu.holders[what] = to
}

// released records that a member releases a partition, before the member reports the release.
func (h *groupHistory) released(by *membership, what place) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.holders[what] == by {
		delete(h.mu.holders, what)
	}
}

// isMember records that the coordinator accepted a member's request that was sent at began.
func (h *groupHistory) isMember(p *membership, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.conflict != "" && began.After(p.conflictAt) {
		h.cluster.fail("invariant 16: %s in group %s while %s, still a member, owned it", p.conflict, h.name, p)
		p.conflict = ""
	}
}

// left records that a member has learned that it is no longer in the group.
func (h *groupHistory) left(p *membership) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p.conflict = ""
}

// processed marks a record as processed by the group.
func (h *groupHistory) processed(partition int32, offset int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	done := h.mu.done[partition]
	for int64(len(done)) <= offset {
		done = append(done, false)
	}
	done[offset] = true
	h.mu.done[partition] = done
}

// missed returns the first offset below end that no member processed, -1 for none (invariant 17).
func (h *groupHistory) missed(partition int32, end int64) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	done := h.mu.done[partition]
	for offset := range end {
		if offset >= int64(len(done)) || !done[offset] {
			return offset
		}
	}
	return -1
}

// checkEvents compares fetched offsets with the coordinator's log: after an acknowledged commit or
// a fetch, later fetches return the same offset or a newer one (invariant 15). position returns a
// commit's offset in the log.
func (h *groupHistory) checkEvents(position func(*attempt) (int64, bool)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	type fetched struct {
		at       time.Time
		position int64
		attempt  *attempt
	}
	newest := map[int32][]fetched{} // by partition, in order of time; positions increase
	byEnd := slices.Clone(h.mu.events)
	slices.SortStableFunc(byEnd, func(a, b offsetEvent) int { return a.end.Compare(b.end) })
	for _, e := range byEnd {
		list := newest[e.partition]
		if e.fetched {
			for i := len(list) - 1; i >= 0; i-- {
				if list[i].at.After(e.begin) {
					continue
				}
				if e.attempt < 0 {
					h.cluster.fail("invariant 15: group %s fetched no committed offset for %s-%d after %v", h.name, topic, e.partition, list[i].attempt)
				} else if now, ok := position(h.mu.attempts[e.attempt]); ok && now < list[i].position {
					h.cluster.fail("invariant 15: group %s fetched %v, at offset %d of the coordinator's log, after %v at offset %d",
						h.name, h.mu.attempts[e.attempt], now, list[i].attempt, list[i].position)
				}
				break
			}
		}
		if e.attempt < 0 {
			continue
		}
		a := h.mu.attempts[e.attempt]
		if at, ok := position(a); ok && (len(list) == 0 || list[len(list)-1].position < at) {
			newest[e.partition] = append(list, fetched{e.end, at, a})
		}
	}
}
