package nodes

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Clients choose the IDs of groups. No ID breaks a scrape or /v1.
func TestNamesOfGroups(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "offsets.topic.num.partitions=1")
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 2) // has names of topics
		client := n.Client(t, kgo.MaxVersions(versions))
		defer client.Close()
		ctx := testkit.Context(t, time.Minute)
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, nil, "t"); err != nil {
			t.Fatal(err)
		}
		long := strings.Repeat("g", 30_000)
		groups := []string{"M\xfcller", "M\xf6ller", "M\uFFFDller", "M\uFFFDFCller", "a\"b\\c\nd\x00", long + "1", long + "2"}
		for _, group := range groups {
			req := &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
				{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}}}}
			testkit.Eventually(t, "the offset is committed", func() bool {
				resp, err := req.RequestWith(ctx, client)
				return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
			})
			if status, text := n.Get(t, "/v1/groups/"+url.PathEscape(group)); status != 200 || !json.Valid([]byte(text)) {
				t.Errorf("group %.20q: status %d: %.300s", group, status, text)
			}
		}
		status, text := n.Get(t, "/metrics")
		if got := strings.Count(text, "\nchronik_group_committed_offset{"); status != 200 || got != len(groups) || strings.Contains(text, long) {
			t.Errorf("status %d, %d series for %d groups, %d bytes", status, got, len(groups), len(text))
		}
		var list api.GroupList
		_, text = n.Get(t, "/v1/groups")
		if err := json.Unmarshal([]byte(text), &list); err != nil {
			t.Fatal(err)
		}
		different := map[string]bool{}
		for _, g := range list.Groups {
			different[g.Group+g.GroupBase64] = true
		}
		if len(different) != len(groups) {
			t.Errorf("/v1/groups distinguishes %d of %d groups", len(different), len(groups))
		}
	})
}
