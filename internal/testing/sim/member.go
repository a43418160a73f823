package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/testing/sim/simnet"
)

// groupKind is the protocol of a consumer group.
type groupKind int8

const (
	classicGroup groupKind = iota
	consumerGroup
	migratingGroup // each process of a member uses either protocol, so the group migrates with members in it
)

// topicPattern replaces the topic in the subscription of some KIP-848 members, which adds the
// topics that are created and deleted.
const topicPattern = topic + "|" + extraPrefix + ".*"

// place is a partition of any topic.
type place struct {
	topic     kafka.TopicID
	partition int32
}

func (p place) String() string { return fmt.Sprintf("partition %d of topic %v", p.partition, p.topic) }

// The members' timeouts, within the nodes' limits.
const (
	memberSession   = 3 * time.Second
	memberRebalance = 4 * time.Second
	memberHeartbeat = 400 * time.Millisecond
)

// member is a client machine. Its successive processes are one member of a group.
type member struct {
	*groups
	group    *groupHistory
	number   int
	instance string // group.instance.id; "" for a dynamic member
	rng      *rand.Rand
	lives    int
	mu       struct {
		sync.Mutex
		current *membership // the latest process
		state   memberState // the member's own view
	}
}

// memberState is a member's own view, read by other goroutines.
type memberState struct {
	name      string
	joined    bool
	epoch     int32
	owned     []int32
	committed []int64 // offsets committed by this or earlier processes, as far as the member knows
	byRegex   bool    // subscribes to topicPattern
	others    []place
}

func (m *member) state() memberState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.state
}

// membership is one process of a member.
type membership struct {
	*member
	name    string
	process *simnet.Process
	caller  *caller
	rng     *rand.Rand
	node    int // the coordinator, as far as the process knows
	sure    bool

	protocol  protocol
	consumer  bool // uses the protocol of KIP-848
	byRegex   bool
	id        string
	epoch     int32 // generation or member epoch
	owned     []int32
	others    []place // partitions of other topics
	committed map[int32]int64
	reader    *reader // of the owned partitions
	fenced    bool    // another process uses its group.instance.id
	last      identity
	stale     []identity

	conflict   string // guarded by groupHistory.mu
	conflictAt time.Time
}

// identity is a member ID with a generation or member epoch. All identities but the latest are
// stale: commits under them must fail.
type identity struct {
	id    string
	epoch int32
}

// become sets the generation or epoch that the coordinator returned.
func (p *membership) become(epoch int32) {
	if now := (identity{p.id, epoch}); now != p.last {
		if p.last.epoch > 0 {
			p.stale = append(p.stale, p.last)
		}
		p.last = now
	}
	p.epoch = epoch
}

// protocol contains the differences between classic groups and KIP-848.
type protocol interface {
	// join tries to join the group; it needs several attempts.
	join() bool
	// heartbeat sends a heartbeat and follows the response: it joins, releases or takes partitions.
	heartbeat()
	leave()
	interval() time.Duration
	// refusesStale reports whether commits of a partition under an earlier generation or epoch must
	// be refused.
	refusesStale(partition int32) bool
}

func (p *membership) String() string { return fmt.Sprintf("%s (%s)", p.name, p.id) }

// live runs the machine's processes, which work, pause, crash, leave, or are replaced while they
// run.
func (m *member) live() {
	m.sleep(between(m.rng, 0, 2*time.Second))
	for m.ctx.Err() == nil {
		p := m.boot()
		for p.work(between(m.rng, 500*time.Millisecond, 6*time.Second)) {
			if m.isCalm() {
				continue
			}
			if m.rng.IntN(2) > 0 {
				away := between(m.rng, memberSession/2, 3*memberSession)
				m.trace.note("%s pauses for %v", p, away)
				m.sleep(away)
				continue
			}
			break
		}
		m.end(p)
	}
}

// end ends the member's process in a randomly chosen way.
func (m *member) end(p *membership) {
	switch {
	case m.ctx.Err() != nil || p.fenced:
		p.exit("ends", false)
	case m.instance != "" && m.rng.IntN(2) == 0:
		m.trace.note("%s continues while another process replaces it", p)
		m.running.Go(func() {
			for p.work(time.Second) && !m.isCalm() {
			}
			p.exit("was replaced", false)
		})
	case m.rng.IntN(2) == 0:
		p.exit("leaves", true)
	default:
		p.exit("crashes", false)
		m.sleep(between(m.rng, 0, 2*memberSession))
	}
	m.sleep(between(m.rng, 0, time.Second))
}

func (m *member) instanceID() *string {
	if m.instance == "" {
		return nil
	}
	return &m.instance
}

func (m *member) isCalm() bool { return chans.Closed(m.calm) }

func (m *member) sleep(d time.Duration) { clock.Sleep(m.ctx, clock.System{}, d) }

func (m *member) boot() *membership {
	m.lives++
	name := fmt.Sprintf("m%d.%d", m.number, m.lives)
	p := &membership{member: m, name: name, process: m.net.Host(memberIP(m.number)).Boot(), node: 1,
		rng: rand.New(rand.NewPCG(m.rng.Uint64(), 1)), committed: map[int32]int64{}}
	p.caller = newCaller(m.cluster, p.process, name)
	p.consumer = m.group.kind == consumerGroup || m.group.kind == migratingGroup && m.rng.IntN(2) == 0
	if p.consumer {
		p.byRegex = m.rng.IntN(3) == 0
		p.protocol = newConsumerMember(p)
	} else {
		p.protocol = &classicMember{membership: p}
	}
	m.mu.Lock()
	m.mu.current, m.mu.state = p, memberState{name: name}
	m.mu.Unlock()
	m.trace.note("%s of group %s starts, instance %q, KIP-848: %v, regular expression: %v", name, m.group.name, m.instance, p.consumer, p.byRegex)
	return p
}

func (p *membership) exit(how string, leave bool) {
	if leave && p.id != "" {
		p.commit()
		p.release(p.owned)
		p.releaseOthers(p.others)
		p.protocol.leave()
	}
	p.trace.note("%s %s", p, how)
	p.stop()
	p.caller.close()
	p.process.Kill()
	p.publish(false)
}

// work polls, commits and sends heartbeats for d. It returns false if the process has ended.
func (p *membership) work(d time.Duration) bool {
	end := time.Now().Add(d)
	heartbeat, commit := time.Now(), time.Now().Add(between(p.rng, 100*time.Millisecond, time.Second))
	for time.Now().Before(end) && p.ctx.Err() == nil && !p.fenced {
		if p.id == "" || p.epoch <= 0 {
			if !p.protocol.join() {
				p.sleep(between(p.rng, 50*time.Millisecond, 300*time.Millisecond))
			}
			heartbeat = time.Now().Add(p.protocol.interval())
			continue
		}
		if !time.Now().Before(heartbeat) {
			p.protocol.heartbeat()
			heartbeat = time.Now().Add(p.protocol.interval())
		}
		if !time.Now().Before(commit) {
			p.commit()
			if p.rng.IntN(4) == 0 {
				p.replay()
			}
			commit = time.Now().Add(between(p.rng, 100*time.Millisecond, time.Second))
		}
		p.poll()
	}
	return p.ctx.Err() == nil && !p.fenced
}

// poll processes received records.
func (p *membership) poll() {
	if p.reader == nil {
		p.sleep(100 * time.Millisecond)
		return
	}
	ctx, cancel := context.WithTimeout(p.ctx, 100*time.Millisecond)
	defer cancel()
	p.reader.take(p.reader.client.PollFetches(ctx))
	p.sleep(20 * time.Millisecond)
}

// own starts consuming newly owned partitions at the offsets in begin.
func (p *membership) own(owned []int32, begin map[int32]int64) {
	next := map[int32]int64{}
	for _, q := range owned {
		at, ok := begin[q]
		if ok {
			p.committed[q] = at
		} else {
			at = p.reader.next[partition{topic, q}]
		}
		next[q] = at
	}
	p.stop()
	p.owned = slices.Clone(owned)
	if len(owned) > 0 {
		p.read(next)
	}
	p.publish(true)
}

// release releases partitions.
func (p *membership) release(partitions []int32) {
	for _, q := range partitions {
		p.group.released(p, place{p.topicID, q})
		delete(p.committed, q)
	}
}

// releaseOthers releases partitions of other topics.
func (p *membership) releaseOthers(gone []place) {
	for _, o := range gone {
		p.group.released(p, o)
	}
	p.others = lists.Without(p.others, gone)
}

// expelled handles the loss of the membership.
func (p *membership) expelled(why error) {
	p.trace.note("%s: %v", p, why)
	p.release(p.owned)
	p.releaseOthers(p.others)
	p.group.left(p)
	p.epoch = 0
	p.own(nil, nil)
	p.publish(false)
}

func (p *membership) read(next map[int32]int64) {
	starts := map[int32]kgo.Offset{}
	r := &reader{workload: p.workload, name: p.String(), next: map[partition]int64{}}
	for q, at := range next {
		starts[q] = kgo.NewOffset().At(at)
		r.next[partition{topic, q}] = at
	}
	r.seen = func(q partition, record *kgo.Record) { p.group.processed(q.number, record.Offset) }
	r.client = p.clientOn(p.process, p.name,
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.KeepRetryableFetchErrors())
	p.reader = r
}

func (p *membership) stop() {
	if p.reader != nil {
		p.reader.client.Close()
		p.reader = nil
	}
}

// publish updates the state that other goroutines read.
func (p *membership) publish(joined bool) {
	s := memberState{name: p.name, joined: joined, epoch: p.epoch, byRegex: p.byRegex}
	if joined {
		s.others = slices.Clone(p.others)
		s.owned = slices.Clone(p.owned)
		for _, q := range p.owned {
			s.committed = append(s.committed, p.committed[q])
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.current == p { // not a replaced process that still runs
		p.mu.state = s
	}
}
