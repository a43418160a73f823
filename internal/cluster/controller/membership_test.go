package controller

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestPlanMembership: each row has an image, a membership and the next change. Disks are named by
// broker and letter: 2b is the second disk of broker 2. A trailing "-" means fenced, "!" that it
// must not vote, "+" that it must vote, "~" that it drains, ">" to broker 5. "@x" is its rack.
func TestPlanMembership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			name                                  string
			formed, brokers, voters, learners, ok string // ok: these have caught up
			want                                  string
		}{
			{"nothing to do", "1a 2a 3a", "1a 2a 3a", "1a 2a 3a", "", "1a 2a 3a", ""},
			{"fenced voters stay", "1a 2a 3a", "1a 2a- 3a-", "1a 2a 3a", "", "1a", ""},
			{"a new broker becomes a learner", "1a 2a 3a", "1a 2a 3a 4a-", "1a 2a 3a", "", "1a 2a 3a", "+learner 4a"},
			{"a fourth stays a learner", "1a 2a 3a", "1a 2a 3a 4a", "1a 2a 3a", "4a", "1a 2a 3a 4a", ""},
			{"a removed broker's learner is removed", "1a 2a 3a", "1a 2a 3a", "1a 2a 3a", "4a", "1a 2a 3a 4a", "-4a"},
			{"a wiped learner's old disk is removed first", "1a", "1a 4b-", "1a", "4a", "1a", "-4a"},
			{"a wiped voter becomes a learner", "1a 2a 3a", "1a 2b- 3a", "1a 2a 3a", "", "1a 3a", "+learner 2b"},
			{"a wiped voter waits while it lags", "1a 2a 3a", "1a 2b 3a", "1a 2a 3a", "2b", "1a 3a", "waits"},
			{"a wiped voter waits while it is fenced", "1a 2a 3a", "1a 2b- 3a", "1a 2a 3a", "2b", "1a 3a 2b", "waits"},
			{"a wiped voter replaces its old disk", "1a 2a 3a", "1a 2b 3a", "1a 2a 3a", "2b", "1a 3a 2b", "+2b -2a: 1a 2b 3a"},
			{"another learner replaces a wiped voter that is fenced", "1a 2a 3a", "1a 2b- 3a 4a", "1a 2a 3a", "2b 4a", "1a 3a 4a", "+4a -2a: 1a 3a 4a"},
			{"the same broker is preferred", "1a 2a 3a", "0a 1a 2b 3a 4a", "1a 2a 3a", "0a 2b 4a", "0a 1a 3a 4a 2b", "+2b -2a: 1a 2b 3a"},
			{"a learner replaces a removed voter", "1a 2a 3a", "1a 3a 4a", "1a 2a 3a", "4a", "1a 3a 4a", "+4a -2a: 1a 3a 4a"},
			{"a removed voter without a replacement", "1a 2a 3a", "1a 3a", "1a 2a 3a", "", "1a 3a", "-2a: 1a 3a"},
			{"with two lost disks, a broker replaces its own", "1a 2a 3a 4a 5a", "1b- 2a 3a 4b 5a", "1a 2a 3a 4a 5a", "1b 4b",
				"2a 3a 4b 5a", "+4b -4a: 1a 2a 3a 4b 5a"},
			{"a lost disk whose broker votes with another one", "2a 3a 4a 5a", "1b 2a 3a 4b 5a", "2a 3a 4a 4b 5a", "1b", "1b 2a 3a 4b 5a", "+1b -4a: 1b 2a 3a 4b 5a"},
			{"a lost disk without a replacement", "2a 3a 4a", "2a 3a 4b", "2a 3a 4a 4b", "", "2a 3a 4b", "-4a: 2a 3a 4b"},
			{"an unknown voter", "1a 2a 3a", "1a 2a 3a", "1a 2a 3a 9c", "", "1a 2a 3a", "-9c: 1a 2a 3a"},
			{"two voters become three again", "1a 2a 3a", "1a 3a 5a", "1a 3a", "5a", "1a 3a 5a", "+5a: 1a 3a 5a"},
			{"one voter of two brokers", "1a", "1a 2a", "1a", "2a", "1a 2a", ""},
			{"one voter while the third broker is fenced", "1a", "1a 2a 3a-", "1a", "2a 3a", "1a 2a 3a", ""},
			{"one voter while the third broker lags", "1a", "1a 2a 3a", "1a", "2a 3a", "1a 2a", "waits"},
			{"one voter becomes three at once", "1a", "1a 2a 3a 4a", "1a", "2a 3a 4a", "1a 2a 3a 4a", "+2a +3a: 1a 2a 3a"},
			{"a removed voter is replaced", "1a 2a 3a", "1a 2a! 3a 4a", "1a 2a 3a", "4a", "1a 2a 3a 4a", "+4a -2a: 1a 3a 4a"},
			{"a removed voter without a replacement leaves", "1a 2a 3a", "1a 2a! 3a", "1a 2a 3a", "", "1a 2a 3a", "-2a: 1a 3a"},
			{"of more than three voters, a removed one is not replaced", "1a 2a 3a 4a 5a", "1a 2a! 3a 4a 5a 6a", "1a 2a 3a 4a 5a", "6a", "1a 2a 3a 4a 5a 6a", "-2a: 1a 3a 4a 5a"},
			{"a removed voter does not return", "1a 3a", "1a 2a! 3a", "1a 3a", "2a", "1a 2a 3a", ""},
			{"nor with a new disk", "1a 2a 3a", "1a 2b! 3a", "1a 2a 3a", "2b", "1a 2b 3a", "-2a: 1a 3a"},
			{"a removal waits for a majority", "1a 2a 3a", "1a 2a! 3a-", "1a 2a 3a", "", "1a 2a", "waits"},
			{"meanwhile dead voters are replaced", "1a 2a 3a 4a 5a", "1a! 2a 3a 4a-- 5a-- 6a 7a", "1a 2a 3a 4a 5a", "6a 7a", "1a 2a 3a 6a 7a", "+6a -4a: 1a 2a 3a 5a 6a"},
			{"an unregistered voter leaves only while a majority stays", "1a 2a 3a", "1a 3a-", "1a 2a 3a", "", "1a 2a", "waits"},
			{"a fourth voter", "1a 2a 3a", "1a 2a 3a 4a+", "1a 2a 3a", "4a", "1a 2a 3a 4a", "+4a: 1a 2a 3a 4a"},
			{"a fourth voter that lags", "1a 2a 3a", "1a 2a 3a 4a+", "1a 2a 3a", "4a", "1a 2a 3a", "waits"},
			{"a fourth voter that drains", "1a 2a 3a", "1a 2a 3a 4a+~", "1a 2a 3a", "4a", "1a 2a 3a 4a", ""},
			{"a draining voter is replaced", "1a 2a 3a", "1a 2a~ 3a 4a 5a", "1a 2a 3a", "4a 5a", "1a 2a 3a 4a 5a", "+4a -2a: 1a 3a 4a"},
			{"a draining voter is replaced by its successor", "1a 2a 3a", "1a 2a~> 3a 4a 5a", "1a 2a 3a", "4a 5a", "1a 2a 3a 4a 5a", "+5a -2a: 1a 3a 5a"},
			{"a draining voter stays without a replacement", "1a 2a 3a", "1a 2a~ 3a 4a~", "1a 2a 3a", "4a", "1a 2a 3a 4a", ""},
			{"the only voter drains: another one joins", "1a", "1a~ 2a", "1a", "2a", "1a 2a", "+2a: 1a 2a"},
			{"and then it leaves", "1a", "1a~ 2a", "1a 2a", "", "1a 2a", "-1a: 2a"},
			{"the only voter must not vote", "1a", "1a! 2a", "1a", "2a", "1a 2a", "+2a: 1a 2a"},
			{"both voters drain", "1a", "1a~ 2a~", "1a 2a", "", "1a 2a", ""},
			{"a lost voter that must vote", "1a 2a 3a", "1a 2a--+ 3a 4a", "1a 2a 3a", "4a", "1a 3a 4a", ""},
			{"a voter that is lost is replaced", "1a 2a 3a", "1a 2a-- 3a 4a", "1a 2a 3a", "4a", "1a 3a 4a", "+4a -2a: 1a 3a 4a"},
			{"a voter that is lost stays without a replacement", "1a 2a 3a", "1a 2a-- 3a", "1a 2a 3a", "", "1a 3a", ""},
			{"a live voter is never replaced", "1a 2a 3a", "1a 2a 3a 4a 5a", "1a 2a 3a", "4a 5a", "1a 4a 5a", ""},
			{"a vote moves to a rack without one", "1a", "1a@x 2a@x 3a@y 4a@y 5a@z", "1a 2a 3a", "4a 5a", "1a 2a 3a 4a 5a", "+5a -2a: 1a 3a 5a"},
			{"spread voters stay", "1a", "1a@x 2a@x 3a@y 4a@y 5a@z", "1a 3a 5a", "2a 4a", "1a 2a 3a 4a 5a", ""},
			{"two racks cannot be even", "1a", "1a@x 2a@x 3a@y 4a@y", "1a 2a 3a", "4a", "1a 2a 3a 4a", ""},
			{"one vote moves at a time", "1a", "1a@x 2a@x 3a@x 4a@y 5a@z", "1a 2a 3a", "4a 5a", "1a 2a 3a 4a 5a", "+4a -3a: 1a 2a 4a"},
			{"five voters in three racks", "1a", "1a@x 2a@x 3a@x 4a@y 5a@z 6a@z", "1a 2a 3a 4a 5a", "6a", "1a 2a 3a 4a 5a 6a", "+6a -3a: 1a 2a 4a 5a 6a"},
			{"the voter that is down gives its vote", "1a", "1a-@x 2a@x 3a@y 5a@z", "1a 2a 3a", "5a", "2a 3a 5a", "+5a -1a: 2a 3a 5a"},
			{"a voter that must vote keeps its vote", "1a", "1a@x 2a+@x 3a@y 5a@z", "1a 2a 3a", "5a", "1a 2a 3a 5a", "+5a -1a: 2a 3a 5a"},
			{"no vote moves to a broker that lags", "1a", "1a@x 2a@x 3a@y 5a@z", "1a 2a 3a", "5a", "1a 2a 3a", "waits"},
			{"or drains, must not vote or has no rack", "1a", "1a@x 2a@x 3a@y 4a 5a~@z 6a!@z", "1a 2a 3a", "4a 5a 6a", "1a 2a 3a 4a 5a 6a", ""},
			{"voters without a rack stay", "1a", "1a 2a 3a@y 5a@z", "1a 2a 3a", "5a", "1a 2a 3a 5a", ""},
			{"the last voter is not removed", "1a", "2a", "1a", "", "1a", "+learner 2a"},
			{"the last voter stays without brokers", "1a", "", "1a", "", "1a", ""},
		} {
			img := imageOfDisks(c.formed, c.brokers)
			cs := &raftpb.ConfState{Voters: raftIDs(c.voters), Learners: raftIDs(c.learners)}
			caughtUp := map[uint64]bool{}
			for _, id := range raftIDs(c.ok) {
				caughtUp[id] = true
			}
			plan := planMembership(img, cs, caughtUp, time.Unix(1000, 0))
			if got := planText(plan); got != c.want {
				t.Errorf("%s: %q, want %q", c.name, got, c.want)
			}
			if len(plan.changes) > 0 && plan.reason == "" {
				t.Errorf("%s: the plan has no reason", c.name)
			}
		}
	})
}

func diskOf(text string) (broker kafka.BrokerID, directory [16]byte) {
	directory[0], directory[1] = text[0], text[1]
	return kafka.BrokerID(text[0] - '0'), directory
}

func raftIDs(disks string) []uint64 {
	var list []uint64
	for _, d := range strings.Fields(disks) {
		_, directory := diskOf(d)
		list = append(list, transport.RaftID(directory))
	}
	return list
}

// imageOfDisks returns the image of a cluster formed by these voters, with these registered
// brokers.
func imageOfDisks(formed, brokers string) *metadata.Image {
	var voters []metadata.Voter
	for _, d := range strings.Fields(formed) {
		id, directory := diskOf(d)
		voters = append(voters, metadata.Voter{ID: id, Directory: directory, Address: "node" + d})
	}
	img := form("test", compat.Newest, voters).image
	e := &pb.Entry{TimeMs: 2e6} // "--" means that it has been fenced since 1970
	registered := map[kafka.BrokerID]bool{}
	for _, d := range strings.Fields(brokers) {
		id, directory := diskOf(d)
		registered[id] = true
		_, rack, _ := strings.Cut(d, "@")
		e.Records = append(e.Records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(&metadata.Broker{
			ID: id, Rack: rack, Directory: directory, Incarnation: [16]byte{1}, ClusterAddress: "node" + d, Fenced: strings.Contains(d, "-")})}})
	}
	for _, v := range voters {
		if !registered[v.ID] {
			e.Records = append(e.Records, &pb.Record{Kind: &pb.Record_BrokerRemoved{BrokerRemoved: &pb.BrokerRemoved{Id: int32(v.ID)}}})
		}
	}
	img, _ = img.Apply(2, e)
	since := &pb.Entry{}
	for _, d := range strings.Fields(brokers) {
		id, _ := diskOf(d)
		r := metadata.BrokerConfig(id)
		for suffix, entry := range map[string]*pb.ConfigEntry{
			"!": {Key: metadata.VoterKey, Value: "never"}, "+": {Key: metadata.VoterKey, Value: "always"}, "~": {Key: metadata.DrainKey, Value: "true"}, ">": {Key: metadata.DrainToKey, Value: "5"},
		} {
			if strings.Contains(d, suffix) {
				since.Records = append(since.Records, &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
					ResourceType: int32(r.Type), ResourceName: r.Name, Set: []*pb.ConfigEntry{entry}}}})
			}
		}
		if strings.Contains(d, "--") {
			for _, fenced := range []bool{false, true} {
				since.Records = append(since.Records, &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: int32(id), Fenced: fenced}}})
			}
		}
	}
	img, _ = img.Apply(3, since)
	return img
}

func planText(p membershipPlan) string {
	name := map[uint64]string{}
	for broker := '0'; broker <= '9'; broker++ {
		for disk := 'a'; disk <= 'c'; disk++ {
			text := string(broker) + string(disk)
			_, directory := diskOf(text)
			name[transport.RaftID(directory)] = text
		}
	}
	var words []string
	for _, c := range p.changes {
		sign := map[raftpb.ConfChangeType]string{raftpb.ConfChangeAddNode: "+", raftpb.ConfChangeRemoveNode: "-", raftpb.ConfChangeAddLearnerNode: "+learner "}
		words = append(words, sign[c.GetType()]+name[c.GetNodeId()])
	}
	text := strings.Join(words, " ")
	if p.voters != nil {
		var list []string
		for _, v := range p.voters {
			list = append(list, name[transport.RaftID(v.Directory)])
		}
		text += fmt.Sprint(": ", strings.Join(list, " "))
	}
	if text == "" && p.waits {
		return "waits"
	}
	return text
}

// TestPlansLeadToThreeVoters: for any registrations, the plans end. Then every registered broker is
// a member, no unregistered disk votes if another could, and there was always a voter.
func TestPlansLeadToThreeVoters(t *testing.T) {
	for seed := range 2000 {
		disks := func(n int, letters string) string {
			var list []string
			for b := range n {
				bits := seed >> b & 3
				d := string(rune('1'+b)) + string(letters[bits%len(letters)])
				list = append(list, d)
			}
			return strings.Join(list, " ")
		}
		formed := disks([]int{1, 2, 3, 5}[seed%4], "a")
		brokers := disks(1+seed%5, "ab")
		img := imageOfDisks(formed, brokers)
		cs := &raftpb.ConfState{Voters: raftIDs(formed)}
		rng := rand.New(rand.NewPCG(uint64(seed), 11))
		steps, calm := 0, rng.IntN(20) // until then brokers change their state
		for ; steps < 50; steps++ {
			all := map[uint64]bool{}
			for _, id := range slices.Concat(cs.Voters, cs.Learners) {
				all[id] = steps >= calm || rng.IntN(3) > 0
			}
			var states []*pb.Record
			for b := range img.Brokers() {
				fenced := steps < calm && rng.IntN(2) == 0
				states = append(states, &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: int32(b.ID), Fenced: fenced}}})
			}
			img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: states})
			plan := planMembership(img, cs, all, time.Time{})
			if len(plan.changes) == 0 && steps >= calm {
				break
			}
			for _, c := range plan.changes {
				id := c.GetNodeId()
				without := func(list []uint64) []uint64 {
					return slices.DeleteFunc(slices.Clone(list), func(o uint64) bool { return o == id })
				}
				cs = &raftpb.ConfState{Voters: without(cs.Voters), Learners: without(cs.Learners)}
				switch c.GetType() {
				case raftpb.ConfChangeAddNode:
					cs.Voters = append(cs.Voters, id)
				case raftpb.ConfChangeAddLearnerNode:
					cs.Learners = append(cs.Learners, id)
				}
			}
			if len(cs.Voters) == 0 {
				t.Fatalf("seed %d: no voters", seed)
			}
			if plan.voters != nil {
				img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{
					Kind: &pb.Record_VotersChanged{VotersChanged: &pb.VotersChanged{Voters: metadata.VoterMessages(plan.voters)}}}}})
				if len(plan.voters) != len(cs.Voters) {
					t.Fatalf("seed %d: the record has voters %v, Raft has %x", seed, plan.voters, cs.Voters)
				}
			}
		}
		if steps == 50 {
			t.Fatalf("seed %d: the plans do not end", seed)
		}
		wanted := raftIDs(brokers)
		for _, id := range wanted {
			if !slices.Contains(slices.Concat(cs.Voters, cs.Learners), id) {
				t.Fatalf("seed %d: %q formed, %q registered: a registered broker is no member", seed, formed, brokers)
			}
		}
		foreign := 0
		for _, id := range cs.Voters {
			if !slices.Contains(wanted, id) {
				foreign++
			}
		}
		if foreign > 0 && len(cs.Learners) > 0 || len(wanted) >= 3 && len(cs.Voters) < 3 {
			t.Fatalf("seed %d: %q formed, %q registered: %d voters, %d of them unregistered, %d learners", seed, formed, brokers, len(cs.Voters), foreign, len(cs.Learners))
		}
	}
}
