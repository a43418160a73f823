package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareMember is one process of a share group. It sends heartbeats, and has a session with each
// leader.
type shareMember struct {
	group    *queue
	id       string
	routes   atomic.Pointer[map[int][]int32] // the assigned partitions by leader
	gone     atomic.Bool
	vanished atomic.Bool // gone without closing anything

	// Only the goroutine of the heartbeats uses these.
	calls       *caller
	rng         *rand.Rand
	coordinator int // 0 if unknown
	epoch       int32
	assigned    []int32
	leaders     map[int32]int
}

// runMembers runs one member after another on a machine.
func (g *queue) runMembers(machine int) {
	rng := rand.New(rand.NewPCG(g.plan.seed, 0x6d656d+uint64(machine)))
	for life := 1; !g.ended.Load(); life++ {
		m := &shareMember{group: g, id: fmt.Sprintf("member-%d.%d", machine, life), rng: rng, leaders: map[int32]int{}}
		m.calls = newCaller(g.cluster, g.net.Host(memberIP(machine)).Boot(), m.id)
		m.routes.Store(new(map[int][]int32))
		m.live()
	}
}

func (m *shareMember) live() {
	g, process := m.group, m.calls.process
	var sessions sync.WaitGroup
	version := int16(min(2, 1+m.rng.IntN(5)))
	for _, n := range g.nodes {
		s := &shareSession{
			queue: g, member: m, node: n, version: version, calls: newCaller(g.cluster, process, m.id),
			rng: rand.New(rand.NewPCG(m.rng.Uint64(), 0)), held: map[position]*delivery{},
		}
		sessions.Go(s.run)
	}
	for end := time.Now().Add(between(m.rng, time.Second, 12*time.Second)); !g.ended.Load() && (time.Now().Before(end) || g.draining.Load()); {
		m.heartbeat()
		m.route()
		time.Sleep(between(m.rng, 200*time.Millisecond, 500*time.Millisecond))
	}
	how := m.rng.IntN(3)
	g.trace.note("%s %s", m.id, [...]string{"leaves", "is killed", "loses power"}[how])
	m.vanished.Store(how > 0)
	m.gone.Store(true)
	switch how {
	case 0:
		sessions.Wait()
		m.epoch = -1
		m.heartbeat()
		process.Kill()
	case 1:
		process.Kill()
	case 2:
		process.PowerOff()
	}
	sessions.Wait()
}

func (m *shareMember) anyNode() int { return 1 + m.rng.IntN(len(m.group.nodes)) }

func (m *shareMember) heartbeat() {
	if m.coordinator == 0 {
		found, err := m.calls.coordinator(m.anyNode(), m.group.name)
		if err != nil {
			return
		}
		m.coordinator = found
	}
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version, req.GroupID, req.MemberID, req.MemberEpoch = 1, m.group.name, m.id, m.epoch
	req.SubscribedTopicNames = []string{topic}
	answer, err := m.calls.call(m.coordinator, req, callLimit)
	if err != nil {
		m.coordinator = 0
		return
	}
	switch resp := answer.(*kmsg.ShareGroupHeartbeatResponse); resp.ErrorCode {
	case 0:
		if m.epoch = resp.MemberEpoch; resp.Assignment != nil {
			m.assigned = nil
			for _, t := range resp.Assignment.TopicPartitions {
				m.assigned = append(m.assigned, t.Partitions...)
			}
		}
	case kerr.UnknownMemberID.Code, kerr.FencedMemberEpoch.Code:
		m.epoch, m.assigned = 0, nil
	default:
		m.group.trace.note("%s: heartbeat: error %d", m.id, resp.ErrorCode)
		m.coordinator = 0
	}
}

// route asks any node for the leaders, so that members disagree while the nodes do.
func (m *shareMember) route() {
	routes := map[int][]int32{}
	for _, p := range m.assigned {
		if leader, _, err := m.calls.leaderOf(m.anyNode(), p); err == nil {
			m.leaders[p] = leader
		}
		routes[m.leaders[p]] = append(routes[m.leaders[p]], p)
	}
	m.routes.Store(&routes)
}
