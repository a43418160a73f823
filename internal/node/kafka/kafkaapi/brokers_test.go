package kafkaapi

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// addBroker registers another live broker.
func (c *cluster) addBroker(id kafka.BrokerID, rack string, endpoints ...metadata.Endpoint) {
	c.t.Helper()
	if endpoints == nil {
		endpoints = []metadata.Endpoint{{Listener: "tcp", Host: fmt.Sprintf("b%d.example.org", id), Port: 9092}}
	}
	ctrl := c.Store.(*controller.Controller)
	if _, err := ctrl.RegisterBroker(c.t.Context(), metadata.RegisterBroker{ID: id, Incarnation: [16]byte{9, byte(id)}, Directory: [16]byte{byte(id)},
		Rack: rack, Endpoints: endpoints}); err != nil {
		c.t.Fatal(err)
	}
	c.fence(id, false)
}

func (c *cluster) fence(id kafka.BrokerID, fenced bool) {
	c.t.Helper()
	ctrl := c.Store.(*controller.Controller)
	b := ctrl.Image().Broker(id)
	hb := metadata.Heartbeat{Broker: id, Epoch: b.Epoch, Incarnation: b.Incarnation, Applied: b.StateOffset, Ready: true, ShuttingDown: fenced}
	_, err := ctrl.Heartbeat(c.t.Context(), hb)
	if fenced && err == nil { // a restart: fenced until the new process is ready
		_, err = ctrl.RegisterBroker(c.t.Context(), metadata.RegisterBroker{ID: id, Incarnation: [16]byte(kafka.NewTopicID()), Directory: b.Directory,
			Rack: b.Rack, Endpoints: b.Endpoints, Stopped: b.Incarnation})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// assign creates a topic with the given replicas.
func (c *cluster) assign(name string, assignment ...[]kafka.BrokerID) *metadata.Topic {
	c.t.Helper()
	result := c.Store.CreateTopics(c.t.Context(), []metadata.CreateTopic{{Name: name, ID: kafka.NewTopicID(), Partitions: -1, ReplicationFactor: -1,
		Assignment: assignment}}, false)[0]
	if result.Err != nil {
		c.t.Fatal(result.Err)
	}
	if err := c.waitApplied(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	return result.Topic
}

// fixed is a metadata store whose image does not change.
type fixed struct {
	metadata.Store
	image *metadata.Image
}

func (f *fixed) Image() *metadata.Image { return f.image }

func ids(brokers []kmsg.MetadataResponseBroker) (out []int32) {
	for _, b := range brokers {
		out = append(out, b.NodeID)
	}
	return out
}

// Metadata, DescribeTopicPartitions and DescribeCluster return leaders, in-sync replicas and
// offline replicas.
func TestClusterMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "r2")
		c.addBroker(3, "r3")
		c.assign("t", []kafka.BrokerID{2, 3, 1}, []kafka.BrokerID{3, 1, 2})
		c.assign("u", []kafka.BrokerID{2})
		c.fence(2, true)
		all := metadataRequest(12)
		all.Topics = nil
		resp := call[*kmsg.MetadataResponse](c, 12, all)
		if got := ids(resp.Brokers); !slices.Equal(got, []int32{1, 3}) {
			t.Errorf("brokers %v: includes a fenced broker", got)
		}
		c.conn.Identify("confluent-kafka-go", "2.16.0")
		if got := ids(call[*kmsg.MetadataResponse](c, 12, all).Brokers); !slices.Equal(got, []int32{1, 2, 3}) {
			t.Errorf("brokers %v: librdkafka needs a recently fenced broker, too", got)
		}
		c.conn.Identify("apache-kafka-java", "4.3.1")
		if b := resp.Brokers[1]; b.Host != "b3.example.org" || b.Port != 9092 || deref(b.Rack) != "r3" || resp.ControllerID != 1 {
			t.Errorf("broker %+v, controller %d", b, resp.ControllerID)
		}
		for i, want := range []struct {
			leader       int32
			isr, offline []int32
			code         int16
		}{
			{3, []int32{1, 3}, []int32{2}, 0},
			{3, []int32{1, 3}, []int32{2}, 0},
			{-1, []int32{2}, []int32{2}, kafka.ErrLeaderNotAvailable.Code},
		} {
			topic, n := i/2, i%2
			p, img := resp.Topics[topic].Partitions[n], c.Store.Image().Topic(*resp.Topics[topic].Topic)
			if p.Leader != want.leader || !slices.Equal(p.ISR, want.isr) || !slices.Equal(p.OfflineReplicas, want.offline) || p.ErrorCode != want.code ||
				p.LeaderEpoch != int32(img.Partitions.At(int32(n)).LeaderEpoch) {
				t.Errorf("partition %d: %+v", i, p)
			}
		}
		if p := resp.Topics[0].Partitions[0]; !slices.Equal(p.Replicas, []int32{2, 3, 1}) || p.LeaderEpoch == 0 {
			t.Errorf("replicas and epoch: %+v", p)
		}
		v0 := call[*kmsg.MetadataResponse](c, 0, metadataRequest(0)).Topics[0].Partitions[0]
		if !slices.Equal(v0.Replicas, []int32{3, 1}) || v0.ErrorCode != kafka.ErrReplicaNotAvailable.Code {
			t.Errorf("v0: %+v", v0)
		}
		c.fence(1, true) // the controller itself; another live broker replaces it
		resp = call[*kmsg.MetadataResponse](c, 12, all)
		if resp.ControllerID != 3 {
			t.Errorf("controller %d", resp.ControllerID)
		}
		if got := ids(resp.Brokers); !slices.Equal(got, []int32{1, 3}) {
			t.Errorf("brokers %v: the responding broker is missing", got)
		}

		describe := kmsg.NewPtrDescribeTopicPartitionsRequest()
		describe.ResponsePartitionLimit = 100
		d := call[*kmsg.DescribeTopicPartitionsResponse](c, 0, describe).Topics
		if p := d[0].Partitions[0]; p.LeaderID != 3 || !slices.Equal(p.ISR, []int32{3}) || !slices.Equal(p.OfflineReplicas, []int32{2, 1}) ||
			!slices.Equal(p.EligibleLeaderReplicas, []int32{1}) {
			t.Errorf("partition with an eligible leader: %+v", p)
		}
		if p := d[1].Partitions[0]; p.LeaderID != -1 || !slices.Equal(p.ISR, []int32{2}) {
			t.Errorf("partition without a leader: %+v", p)
		}

		for _, tc := range []struct {
			version int16
			fenced  bool
			want    []int32
		}{{1, false, []int32{3}}, {2, false, []int32{3}}, {2, true, []int32{1, 2, 3}}} {
			req := kmsg.NewPtrDescribeClusterRequest()
			req.EndpointType, req.IncludeFencedBrokers = 1, tc.fenced
			resp := call[*kmsg.DescribeClusterResponse](c, tc.version, req)
			var got []int32
			for _, b := range resp.Brokers {
				got = append(got, b.NodeID)
				if b.IsFenced != (b.NodeID != 3) {
					t.Errorf("v%d: %+v", tc.version, b)
				}
			}
			if !slices.Equal(got, tc.want) || resp.ControllerID != 3 {
				t.Errorf("v%d: brokers %v, controller %d", tc.version, got, resp.ControllerID)
			}
		}
	})
}

// Brokers without the client's listener are not returned.
func TestClusterListeners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "", metadata.Endpoint{Listener: "tls", Host: "b2.example.org", Port: 9093, TLS: true})
		c.assign("t", []kafka.BrokerID{2, 1})
		for version, want := range map[int16]*kafka.Error{5: kafka.ErrLeaderNotAvailable, 12: kafka.ErrListenerNotFound} {
			resp := call[*kmsg.MetadataResponse](c, version, metadataRequest(version, "t"))
			p := resp.Topics[0].Partitions[0]
			c.wantCode("metadata", p.ErrorCode, want)
			if p.Leader != -1 || !slices.Equal(p.OfflineReplicas, []int32{2}) || !slices.Equal(ids(resp.Brokers), []int32{1}) {
				t.Errorf("v%d: %+v, brokers %+v", version, p, resp.Brokers)
			}
		}
	})
}

// Clients that send a request to the wrong node receive the leader if it is certain (KIP-951).
func TestLeaderHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.addBroker(2, "r2")
		topic := c.assign("t", []kafka.BrokerID{2, 1})
		epoch := int32(topic.Partitions.At(0).LeaderEpoch)
		produce := func(version int16) (kmsg.ProduceResponseTopicPartition, []kmsg.ProduceResponseBroker) {
			resp := call[*kmsg.ProduceResponse](c.cluster, version, produceOf(topic, -1, batchOf(nil, "v")))
			return resp.Topics[0].Partitions[0], resp.Brokers
		}
		fetch := func(version int16) (kmsg.FetchResponseTopicPartition, []kmsg.FetchResponseBroker) {
			req := fetchOf(topic, 0)
			resp := c.fetchCall(version, req)
			return resp.Topics[0].Partitions[0], resp.Brokers
		}
		for _, version := range []int16{9, 10, 12, 13} {
			p, brokers := produce(version)
			c.wantCode("produce", p.ErrorCode, kafka.ErrNotLeaderOrFollower)
			if version < 10 {
				if len(brokers) != 0 {
					t.Errorf("v%d hints", version)
				}
				continue
			}
			if p.CurrentLeader.LeaderID != 2 || p.CurrentLeader.LeaderEpoch != epoch || len(brokers) != 1 || brokers[0].Host != "b2.example.org" ||
				brokers[0].Port != 9092 || deref(brokers[0].Rack) != "r2" {
				t.Errorf("v%d: %+v, %+v", version, p.CurrentLeader, brokers)
			}
		}
		// Fetch: followers serve version 11 and later, leader hints exist from version 16.
		p, brokers := fetch(10)
		c.wantCode("fetch", p.ErrorCode, kafka.ErrNotLeaderOrFollower)
		if len(brokers) != 0 {
			t.Error("v10 hints")
		}
		elsewhere := c.assign("elsewhere", []kafka.BrokerID{2})
		for _, version := range []int16{12, 15, 16, 18} {
			resp := c.fetchCall(version, fetchOf(elsewhere, 0))
			p := resp.Topics[0].Partitions[0]
			c.wantCode("fetch", p.ErrorCode, kafka.ErrNotLeaderOrFollower)
			if hinted := p.CurrentLeader.LeaderID == 2 && len(resp.Brokers) == 1; hinted != (version >= 16) {
				t.Errorf("v%d: %+v, %+v", version, p.CurrentLeader, resp.Brokers)
			}
		}
		hidden := c.Store
		img, _ := hidden.Image().Apply(hidden.Image().Offset()+1, &pb.Entry{Records: []*pb.Record{
			{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Fenced: true}}}}})
		c.Store = &fixed{hidden, img}
		if p, brokers := produce(12); p.CurrentLeader.LeaderID != -1 || len(brokers) != 0 {
			t.Errorf("unreachable leader: %+v, %+v", p.CurrentLeader, brokers)
		}
		c.Store = hidden
	})
}

// Requests to an unreachable controller would time out, so it is not returned.
func TestUnreachableControllerIsNotReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.NodeID = 2 // broker 1 is the controller
		c.Unreachable = func(id kafka.BrokerID) bool { return id == 1 }
		if got := call[*kmsg.MetadataResponse](c, 12, metadataRequest(12)).ControllerID; got != 2 {
			t.Errorf("controller %d", got)
		}
		describe := kmsg.NewPtrDescribeClusterRequest()
		describe.EndpointType = 1
		if got := call[*kmsg.DescribeClusterResponse](c, 2, describe).ControllerID; got != 2 {
			t.Errorf("controller %d", got)
		}
	})
}

// UpdateFeatures raises the cluster's level. Other features follow it, so that only their current
// version is accepted.
func TestUpdateFeatures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		update := func(version int16, features ...kmsg.UpdateFeaturesRequestFeatureUpdate) string {
			req := kmsg.NewPtrUpdateFeaturesRequest()
			req.FeatureUpdates = features
			resp := call[*kmsg.UpdateFeaturesResponse](c, version, req)
			if each := version < 2 && resp.ErrorCode == 0; each && len(resp.Results) != len(features) || !each && len(resp.Results) > 0 {
				t.Errorf("v%d: error %d with the results %+v", version, resp.ErrorCode, resp.Results)
			}
			return codeName(resp.ErrorCode)
		}
		to := func(name string, l compat.Level) kmsg.UpdateFeaturesRequestFeatureUpdate {
			return kmsg.UpdateFeaturesRequestFeatureUpdate{Feature: name, MaxVersionLevel: int16(l), UpgradeType: 1}
		}
		every(c, 57, func(v int16) {
			for _, tc := range []struct {
				feature kmsg.UpdateFeaturesRequestFeatureUpdate
				want    string
			}{
				{to(LevelFeature, compat.Newest), "NONE"}, // a new cluster has it already
				{to(LevelFeature, compat.Newest+1), "INVALID_UPDATE_VERSION"},
				{to(LevelFeature, 0), "INVALID_UPDATE_VERSION"},
				{to("metadata.version", 20), "INVALID_UPDATE_VERSION"},
				{to("share.version", 2), "NONE"},
				{to("share.version", 1), "INVALID_UPDATE_VERSION"},
				{to("group.version", 1), "NONE"},
				{to("group.version", 0), "INVALID_UPDATE_VERSION"},
				{to("transaction.version", 1), "INVALID_UPDATE_VERSION"},
			} {
				if got := update(v, tc.feature); got != tc.want {
					t.Errorf("v%d: %s to %d: %s, want %s", v, tc.feature.Feature, tc.feature.MaxVersionLevel, got, tc.want)
				}
			}
		})
		if got := update(2); got != "INVALID_REQUEST" {
			t.Errorf("no feature: %s", got)
		}
		down := to(LevelFeature, compat.Newest+1)
		down.UpgradeType = 2
		for _, bad := range [][]kmsg.UpdateFeaturesRequestFeatureUpdate{{down}, {to("group.version", 1), to("metadata.version", 20)}, {{Feature: "group.version", MaxVersionLevel: 1}}} {
			if got := update(2, bad...); got != "INVALID_UPDATE_VERSION" {
				t.Errorf("%+v: %s", bad, got)
			}
		}
	})
}

// UnregisterBroker removes only fenced brokers, with the keys that concern their membership: a
// later broker with the same ID is a new one.
func TestUnregisterBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		unregister := func(id int32) string {
			req := kmsg.NewPtrUnregisterBrokerRequest()
			req.BrokerID = id
			return codeName(call[*kmsg.UnregisterBrokerResponse](c, 0, req).ErrorCode)
		}
		if got := unregister(2); got != "INVALID_REQUEST" || c.Store.Image().Broker(2) == nil {
			t.Errorf("live broker: %s", got)
		}
		c.fence(2, true)
		values := map[string]*string{metadata.DrainKey: new("true"), metadata.DrainToKey: new("1"), metadata.VoterKey: new("never"), "retention.ms": new("7")}
		if err := c.Store.SetConfig(t.Context(), metadata.SetConfig{Resource: metadata.BrokerConfig(2), Values: values}, false); err != nil {
			t.Fatal(err)
		}
		if got := unregister(2); got != "NONE" || c.Store.Image().Broker(2) != nil {
			t.Errorf("fenced broker: %s", got)
		}
		if got := c.Store.Image().Config(metadata.BrokerConfig(2)); len(got) != 1 || got["retention.ms"] != "7" {
			t.Errorf("configuration after the removal: %v", got)
		}
		if got := unregister(2); got != "BROKER_ID_NOT_REGISTERED" {
			t.Errorf("again: %s", got)
		}
	})
}
