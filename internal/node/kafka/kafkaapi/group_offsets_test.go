package kafkaapi

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

func (c *cluster) commitOffset(name string, topic interface{}, partition int32, offset int64, version int16) int16 {
	c.t.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = name, -1
	row := kmsg.NewOffsetCommitRequestTopic()
	row.Topic = "t"
	row.TopicID = c.Store.Image().Topic("t").ID
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = partition, offset, 3, kmsg.StringPtr("m")
	row.Partitions = append(row.Partitions, p)
	req.Topics = append(req.Topics, row)
	resp := call[*kmsg.OffsetCommitResponse](c, version, req)
	return resp.Topics[0].Partitions[0].ErrorCode
}

func TestOffsetsAtEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		topic := c.create("t", 2)
		every(c, 8, func(version int16) {
			name := fmt.Sprint("commit", version)
			c.wantCode("commit", c.commitOffset(name, topic, 1, int64(version), version), nil)
			c.wantCode("commit", c.commitOffset(name, topic, 2, 1, version), kafka.ErrUnknownTopicOrPartition)
			wantEpoch := int32(-1)
			if version >= 6 {
				wantEpoch = 3
			}
			every(c, 9, func(fetch int16) {
				for _, all := range []bool{false, true} {
					if all && fetch < 2 {
						continue
					}
					rows := c.fetchOffsets(name, fetch, all)
					want := fmt.Sprintf("t-1@%d/%d/m/0 ", version, wantEpoch)
					if fetch < 5 {
						want = fmt.Sprintf("t-1@%d/-1/m/0 ", version)
					}
					if !all {
						want = "t-0@-1/-1//0 " + want
					}
					if rows != want {
						t.Errorf("commit v%d, fetch v%d, all %v: %s, want %s", version, fetch, all, rows, want)
					}
				}
			})
		})
	})
}

// fetchOffsets fetches the offsets of t-0 and t-1, or all.
func (c *cluster) fetchOffsets(name string, version int16, all bool) string {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = name, true
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = name
	if !all {
		one := kmsg.NewOffsetFetchRequestTopic()
		one.Topic, one.Partitions = "t", []int32{0, 1}
		req.Topics = append(req.Topics, one)
		row := kmsg.NewOffsetFetchRequestGroupTopic()
		row.Topic, row.TopicID, row.Partitions = "t", c.Store.Image().Topic("t").ID, []int32{0, 1}
		g.Topics = append(g.Topics, row)
	}
	req.Groups = append(req.Groups, g)
	resp := call[*kmsg.OffsetFetchResponse](c, version, req)
	c.wantCode("fetch", resp.ErrorCode, nil)
	out := ""
	if version < 8 {
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				out += fmt.Sprintf("%s-%d@%d/%d/%s/%d ", t.Topic, p.Partition, p.Offset, p.LeaderEpoch, deref(p.Metadata), p.ErrorCode)
			}
		}
		return out
	}
	c.wantCode("fetch", resp.Groups[0].ErrorCode, nil)
	for _, t := range resp.Groups[0].Topics {
		if version >= 10 {
			t.Topic = c.Store.Image().TopicByID(t.TopicID).Name
		}
		for _, p := range t.Partitions {
			out += fmt.Sprintf("%s-%d@%d/%d/%s/%d ", t.Topic, p.Partition, p.Offset, p.LeaderEpoch, deref(p.Metadata), p.ErrorCode)
		}
	}
	return out
}

func TestOffsetsOfUnknownTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		every(c, 8, func(version int16) {
			req := kmsg.NewPtrOffsetCommitRequest()
			req.Group, req.Generation = "g", -1
			row := kmsg.NewOffsetCommitRequestTopic()
			row.Topic, row.TopicID = "none", [16]byte{7}
			row.Partitions = append(row.Partitions, kmsg.NewOffsetCommitRequestTopicPartition())
			req.Topics = append(req.Topics, row)
			want := kafka.ErrUnknownTopicOrPartition
			if version >= 10 {
				want = kafka.ErrUnknownTopicID
			}
			resp := call[*kmsg.OffsetCommitResponse](c, version, req)
			c.wantCode("commit", resp.Topics[0].Partitions[0].ErrorCode, want)
		})
		req := kmsg.NewPtrOffsetFetchRequest()
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = "g"
		row := kmsg.NewOffsetFetchRequestGroupTopic()
		row.TopicID, row.Partitions = [16]byte{7}, []int32{4}
		g.Topics = append(g.Topics, row)
		req.Groups = append(req.Groups, g)
		resp := call[*kmsg.OffsetFetchResponse](c, 10, req)
		p := resp.Groups[0].Topics[0].Partitions[0]
		c.wantCode("fetch", p.ErrorCode, kafka.ErrUnknownTopicID)
		if p.Offset != -1 || resp.Groups[0].Topics[0].TopicID != row.TopicID {
			t.Errorf("fetch: %+v", resp.Groups[0])
		}
	})
}

// A recreated topic does not inherit offsets.
func TestOffsetsOfRecreatedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		topic := c.create("t", 2)
		c.wantCode("commit", c.commitOffset("g", topic, 1, 5, 9), nil)
		if err := c.Store.DeleteTopic(t.Context(), topic.ID); err != nil {
			t.Fatal(err)
		}
		c.create("t", 2)
		if got := c.fetchOffsets("g", 9, false); got != "t-0@-1/-1//0 t-1@-1/-1//0 " {
			t.Errorf("offsets: %s", got)
		}
	})
}

func TestOffsetDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGroupCluster(t, false)
		topic := c.create("t", 2)
		c.wantCode("commit", c.commitOffset("g", topic, 1, 5, 9), nil)
		del := func(name string) *kmsg.OffsetDeleteResponse {
			req := kmsg.NewPtrOffsetDeleteRequest()
			req.Group = name
			for _, topic := range []string{"none", "t"} {
				row := kmsg.NewOffsetDeleteRequestTopic()
				row.Topic = topic
				for _, p := range []int32{1, 9} {
					one := kmsg.NewOffsetDeleteRequestTopicPartition()
					one.Partition = p
					row.Partitions = append(row.Partitions, one)
				}
				req.Topics = append(req.Topics, row)
			}
			return call[*kmsg.OffsetDeleteResponse](c, 0, req)
		}
		c.wantCode("delete", del("other").ErrorCode, kafka.ErrGroupIDNotFound)
		c.wantCode("delete", del("").ErrorCode, kafka.ErrInvalidGroupID)
		resp := del("g")
		c.wantCode("delete", resp.ErrorCode, nil)
		got := fmt.Sprint(resp.Topics[0].Partitions[0].ErrorCode, resp.Topics[0].Partitions[1].ErrorCode,
			resp.Topics[1].Partitions[0].ErrorCode, resp.Topics[1].Partitions[1].ErrorCode)
		if got != "3 3 0 3" {
			t.Errorf("codes %s", got)
		}
		if got := c.fetchOffsets("g", 9, true); got != "" {
			t.Errorf("offsets after the deletion: %s", got)
		}
		c.member("m", 9)
		resp = del("m")
		c.wantCode("delete of a subscribed topic", resp.Topics[1].Partitions[0].ErrorCode, kafka.ErrGroupSubscribedToTopic)
	})
}
