package kafkaapi

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// loseVoters makes the nodes 1 to 3 voters, of which some are unreachable.
func (c *cluster) loseVoters(lost ...kafka.BrokerID) {
	voters := &pb.VotersChanged{}
	for id := range int32(3) {
		voters.Voters = append(voters.Voters, &pb.Voter{Id: id + 1, Directory: make([]byte, 16)})
	}
	img := c.Store.Image()
	img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_VotersChanged{VotersChanged: voters}}}})
	c.Store = &lagging{Store: c.Store, old: img}
	c.Unreachable = func(id kafka.BrokerID) bool { return slices.Contains(lost, id) }
}

// A node that reaches no majority of the voters has no election to wait for.
func TestCutOffNodeAnswersAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.assign("led-by-2", []kafka.BrokerID{2, 1})
		for want, lost := range map[time.Duration][]kafka.BrokerID{electionMillis * time.Millisecond: {2}, 0: {2, 3}} {
			c.loseVoters(lost...)
			began := time.Now()
			call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, "led-by-2"))
			if took := time.Since(began); took != want {
				t.Errorf("without the voters %v: took %v, want %v", lost, took, want)
			}
		}
	})
}

// A node that is cut off names itself as leader only where it can serve something.
func TestCutOffNodeSendsClientsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.assign("t", []kafka.BrokerID{1, 2})
		c.assign("alone", []kafka.BrokerID{1})
		for _, test := range []struct {
			topic   string
			lost    []kafka.BrokerID
			expired bool
			leader  int32
			code    int16
		}{
			{"t", []kafka.BrokerID{2, 3}, false, 1, 0},
			{"t", []kafka.BrokerID{2}, true, 1, 0},
			{"alone", []kafka.BrokerID{2, 3}, true, 1, 0},
			{"t", []kafka.BrokerID{2, 3}, true, -1, kafka.ErrLeaderNotAvailable.Code},
		} {
			c.loseVoters(test.lost...)
			c.LeaseValid = func() bool { return !test.expired }
			p := call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, test.topic)).Topics[0].Partitions[0]
			if p.Leader != test.leader || p.ErrorCode != test.code {
				t.Errorf("%+v: leader %d, error %d", test, p.Leader, p.ErrorCode)
			}
		}
	})
}

func TestHungBrokerIsListedOnlyAsALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.assign("follows", []kafka.BrokerID{1, 2})
		c.assign("leads", []kafka.BrokerID{2})
		hung := &pb.BrokerFencing{Id: 2, Slow: true, Fault: int32(metadata.FaultDiskHung)}
		img := c.Store.Image()
		img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_BrokerFencing{BrokerFencing: hung}}}})
		c.Store = &lagging{Store: c.Store, old: img}
		for topic, want := range map[string]int{"follows": 1, "leads": 2} {
			if brokers := call[*kmsg.MetadataResponse](c, 12, metadataRequest(12, topic)).Brokers; len(brokers) != want {
				t.Errorf("%s: brokers %+v", topic, brokers)
			}
		}
	})
}
