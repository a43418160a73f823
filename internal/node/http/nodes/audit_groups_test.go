package nodes

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/admin"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/testing/nodetest"
)

// Administrators send the same requests as consumers, but only theirs are audited.
func TestRepairsOfGroupsAreAudited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "audit")
		n := nodetest.Start(t, "audit.log="+file)
		ctx, operator := t.Context(), n.Client(t, kgo.ClientID("operator"))
		nodetest.CreateTopic(t, kadm.NewClient(operator), "orders", 1)
		nodetest.Produce(t, n, "orders", 0, 50)
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		for _, offset := range []int64{10, 20, 30, 5, 6, 40} {
			if offset == 40 {
				time.Sleep(2 * time.Minute)
			}
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, offset, -1)
			check(kadm.NewClient(operator).CommitAllOffsets(ctx, "alone", offsets))
		}

		tool := kadm.NewClient(n.Client(t, kgo.ClientID("adminclient-1")))
		for _, offset := range []int64{10, 20} {
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, offset, -1)
			check(tool.CommitAllOffsets(ctx, "reset", offsets))
		}

		for _, partition := range []int32{-1, 0} { // the first is what a dry run sends
			_, err := tool.DeleteOffsets(ctx, "reset", kadm.TopicsSet{"orders": {partition: {}}})
			check(err)
		}

		join := func(opts ...kgo.Opt) (*kgo.Client, string) {
			member := n.Client(t, append(opts, kgo.ConsumeTopics("orders"))...)
			check(member.PollRecords(ctx, 1).Err())
			check(member.CommitUncommittedOffsets(ctx))
			id, _ := member.GroupMetadata()
			return member, id
		}
		classic, _ := join(kgo.ConsumerGroup("leaves"))
		classic.Close()
		modern, _ := join(kgo.ConsumerGroup("leaves-too"), kgo.ServerSideBalancer())
		modern.Close()

		_, id := join(kgo.ConsumerGroup("classic"))
		check(admin.Over(operator).Dry(true).RemoveMember(ctx, admin.Member{Group: "classic", ID: id}))
		_, err := (&kmsg.LeaveGroupRequest{Group: "classic",
			Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}}}).RequestWith(ctx, operator)
		check(err)
		_, id = join(kgo.ConsumerGroup("modern"), kgo.ServerSideBalancer())
		_, err = (&kmsg.ConsumerGroupHeartbeatRequest{Group: "modern", MemberID: id, MemberEpoch: -1}).RequestWith(ctx,
			operator)
		check(err)

		n.Handlers.Audit.Close()
		text, err := os.ReadFile(file)
		check(err)
		var got []string
		for line := range strings.Lines(regexp.MustCompile(`member \S+`).ReplaceAllString(string(text), "member")) {
			var e auditlog.Event
			check(json.Unmarshal([]byte(line), &e))
			got = append(got, e.Changes...)
		}
		want := []string{
			"topic orders", "offsets of group alone: orders/0 at 10", "offsets of group alone: orders/0 at 5",
			"offsets of group alone: orders/0 at 40", "offsets of group reset: orders/0 at 10",
			"offsets of group reset: orders/0 at 20", "offsets of group reset: orders/0 deleted",
			"member of group classic: removed", "member of group modern: removed",
		}
		if !slices.Equal(got, want) {
			t.Errorf("the log has %q, want %q", got, want)
		}
	})
}
