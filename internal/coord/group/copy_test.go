package group

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// An offset that stands still at the source of a link ages from its last copy, not from its first.
func TestCopyRenewsOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newServiceRig(t)
		r.edit = func(c *config.Config) { c.OffsetsRetention, c.OffsetsRetentionCheck = 7*time.Minute, 10*time.Second }
		r.stop()
		r.start()
		defer r.stop()
		if _, err := r.Coordinator(t.Context(), "g"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			await(t, r.Copy(&Copy{Group: "g", Current: func(kafka.TopicID) bool { return true }, Topics: []CommitTopic{
				{Name: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5}}},
			}}))
			time.Sleep(6 * time.Minute)
		}
		if len(await(t, r.Fetch("g", nil, -1, nil))) == 0 {
			t.Error("the offset has expired")
		}
	})
}
