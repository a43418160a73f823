package shares

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func (s *side) sessionEpochs() {
	a := s.group("epochs", "t")
	for _, epoch := range []int32{1, -1, -2} { // without a session
		a.at(epoch).fetch(briefly)
		a.at(epoch).acknowledge(offsets(0, 0, accept))
	}
	a.at(0).acknowledge(offsets(0, 0, accept))
	a.at(0).fetch(with(offsets(0, 0, accept)))
	a.at(0).fetch(atMost(5))
	for _, epoch := range []int32{2, -2} {
		a.at(epoch).fetch(briefly)
		a.at(epoch).acknowledge(offsets(0, 0, accept))
	}
	a.at(1).acknowledge()
	a.at(1).acknowledge()
	a.at(0).fetch(atMost(5)) // a new session keeps the locks
	a.acknowledge(offsets(0, 9, accept))
	a.end()
}

// sessionEnds ends a session in each way, and fetches what it has released.
func (s *side) sessionEnds() {
	a := s.group("ends", "t", "share.delivery.count.limit=10")
	b, c := a.another("b"), a.another("c")
	a.fetch()
	a.at(-1).fetch(with(offsets(0, 4, accept)))
	a.at(1).fetch(briefly)
	b.fetch()
	b.end(offsets(5, 9, accept))
	c.fetch()
	_ = c.conn.Close()
	a.at(0).fetch()
	a.another("c").at(1).fetch(briefly)
	a.end()
}

func (s *side) sessionPartitions() {
	a := s.group("partitions", "t")
	forget := func(r *kmsg.ShareFetchRequest) {
		r.Topics, r.ForgottenTopicsData = nil, []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: s.Topics["t"], Partitions: []int32{0}}}
	}
	a.fetch(unchanged, briefly)
	a.fetch(atMost(5))
	a.fetch(atMost(5), unchanged)
	a.fetch(forget, briefly)
	a.acknowledge(offsets(0, 9, accept))
	a.partition = 1
	a.fetch()
	a.fetch(unchanged, briefly)
	a.end()
}

func (s *side) wrongNames() {
	a := s.group("names", "t")
	for _, c := range []*session{s.session("", "a", "t"), a.another(""), a.another(strings.Repeat("m", 37))} {
		c.fetch(briefly)
		c.end()
	}
	a.at(0).fetch(func(r *kmsg.ShareFetchRequest) { r.GroupID = nil })
	a.at(0).fetch(func(r *kmsg.ShareFetchRequest) { r.MemberID = nil })
	a.at(0).partition = 9
	for _, c := range []*session{a, s.session(a.group, "b", "absent"), s.session(a.group, "unsubscribed", "u"),
		s.session("none", "a", "t"), s.session("classic", "a", "t")} {
		c.fetch(func(r *kmsg.ShareFetchRequest) { r.MaxWaitMillis = 2000 })
		c.acknowledge(offsets(0, 0, accept))
		c.end()
	}
}

func (s *side) sessionLimit() {
	all := []*session{s.group("many", "u")}
	for i := range 8 {
		all = append(all, all[0].another(fmt.Sprint("m", i)))
	}
	for _, c := range all {
		c.fetch(briefly)
	}
	all[0].at(0).fetch(briefly)
	for _, c := range all {
		c.end()
	}
}
