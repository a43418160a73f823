//go:build integration

package cluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli"
	"chronik/internal/testing/testkit"
)

// A leader dies after it has answered rejections and before it could write their letters.
func TestDeadLettersSurviveTheirLeader(t *testing.T) {
	const partitions, each = 3, 20
	c := started(t)
	chronik := func(args string) string {
		t.Helper()
		var out bytes.Buffer
		if cli.Main(append(strings.Fields(args), "-b", strings.Join(c.Bootstrap(), ",")), strings.NewReader(strings.Repeat("job\n", each)), &out, &out) != 0 {
			t.Fatalf("chronik %s: %s", args, &out)
		}
		return out.String()
	}
	const enable = "topic alter dlq.jobs -c errors.deadletterqueue.group.enable="
	create(t, c, partitions, "jobs")
	create(t, c, 1, "dlq.jobs") // so that most letters go to another node
	chronik(enable + "true")
	chronik("group config workers -c share.auto.offset.reset=earliest " +
		"-c errors.deadletterqueue.topic.name=dlq.jobs -c errors.deadletterqueue.copy.record.enable=true")
	chronik(enable + "false")
	for p := range partitions {
		chronik(fmt.Sprint("produce jobs --partition ", p))
	}
	ctx := testkit.Context(t, time.Minute)
	joining := []kgo.Opt{kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(100 * time.Millisecond)}
	member := client(t, c.Bootstrap(), joining...)
	for n := 0; n < partitions*each && ctx.Err() == nil; member.MarkAcks(kgo.AckReject) {
		n += member.PollFetches(ctx).NumRecords()
	}
	if err := member.FlushAcks(ctx); err != nil {
		t.Fatal(err)
	}
	member.Close()
	if out := chronik("consume dlq.jobs --from start"); out != "" {
		t.Fatalf("letters before the kill: %s", out)
	}

	leader := leaderOf(t, c, "jobs", 0)
	leader.Kill()
	leader.Start()
	chronik(enable + "true")
	c.Eventually("each record has its letter, although the group has no member", func(context.Context) error {
		if n := strings.Count(chronik("queue dead workers"), "full  rejected by a member"); n != partitions*each {
			return fmt.Errorf("%d letters", n)
		}
		return nil
	})
	chronik("queue retry workers")
	out := chronik("consume jobs --share -g workers --format %p%s -n " + fmt.Sprint(partitions*each))
	for p := range partitions {
		if n := strings.Count(out, fmt.Sprint(p, "job")); n != each {
			t.Errorf("partition %d got %d records back, want %d", p, n, each)
		}
	}
}
