package nodes

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// awaitWords repeats a command until it has the exit code, and output that matches the patterns
// once each run of white space is one space.
func awaitWords(t testing.TB, args string, code int, patterns ...string) {
	t.Helper()
	tries := 0
	testkit.Eventually(t, args, func() bool {
		got, stdout, stderr := harness.Run(t, strings.Fields(args)...)
		last, ok := stdout+stderr, got == code
		for _, pattern := range patterns {
			ok = ok && regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(last), " "))
		}
		if tries++; !ok && tries == 20 {
			t.Logf("chronik %s: exit code %d, want %d with %q:\n%s", args, got, code, patterns, last)
		}
		return ok
	})
}

func TestShareGroupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create jobs -p 1"},
			{Args: "produce jobs", Stdin: "0\n1\n2\n3\n4\n"},
			{Args: "group reset-offsets plain --topic jobs --to 1"},
			{Args: "group lag", Want: "LAG  BEHIND\n"},
			{Args: "group reset-offsets plain --share --to 1", Code: 1, Want: "not a share group"},
			{Args: "group reset-offsets q --share --topic jobs --to start"},
		})
		awaitWords(t, "group list --type share", 0, `COORDINATOR q share Empty share 1$`)
		awaitWords(t, "group lag", 0, `WAITING LOCKED DELAYED ARCHIVING DEAD plain Empty 0 1 4 \S+s - - - - - q Empty 0 1 5 \S+s 5 0 0 0 0$`)
		awaitWords(t, "explain q", 0, "5 records are waiting in jobs; start a share consumer")

		member, err := harness.NewClient(t, kgo.SeedBrokers(addr), kgo.ShareGroup("q"), kgo.ConsumeTopics("jobs"), kgo.ClientID("worker"))
		if err != nil {
			t.Fatal(err)
		}
		defer member.Close()
		records := member.PollFetches(testkit.Context(t, time.Minute)).Records()
		if len(records) != 5 {
			t.Fatalf("%d records", len(records))
		}
		member.MarkAcks(kgo.AckReject, records[0])
		member.MarkAcks(kgo.AckAccept, records[3:]...)
		awaitWords(t, "group describe q", 0, `share protocol, .* lag 2 .* worker .* jobs 0 1 5 2 \S+s 0 2 0 0 1 \S+$`)
		awaitWords(t, "group lag q --partitions", 0, `q jobs 0 1 5 2 \S+s 0 2 0 0 1 \S+$`)
		awaitWords(t, "group lag q --json", 0, `"locked": 2`, `"client": "worker"`)
		awaitWords(t, "explain q", 0, `\(share protocol\), epoch`, `jobs/0 0 2 0 0 1 \S+s 1 1 "\S+" \(client "worker" on /127.0.0.1\)`)
		refusing := clitest.Serve(t, http.NotFoundHandler())
		awaitWords(t, "group lag q --http "+refusing.Listener.Addr().String(), 1, `q Stable 1 1 2 \S+s \? \? \? \? \? `)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "group reset-offsets q --to end", Code: 1, Want: "must have no members"},
			{Args: "group delete q --dry-run", Code: 1, Want: "NON_EMPTY_GROUP"},
			{Args: "group delete q", Code: 1, Want: "NON_EMPTY_GROUP"},
			{Args: "group delete q", Code: 1, Want: "`chronik group describe q` lists them"},
		})

		member.Close()
		awaitWords(t, "group reset-offsets q --to end --dry-run", 0, "jobs 0 1 5")
		awaitWords(t, "group lag q", 0, `q Empty 0 1 2 \S+s 2 0 0 0 1$`)
		awaitWords(t, "group reset-offsets q --to 2", 0, "jobs 0 1 2")
		awaitWords(t, "group lag q", 0, `q Empty 0 1 3 \S+s 3 0 0 0`)
		harness.RunSteps(t, addr, []harness.Step{{Args: "group delete q", Want: "=deleted q\n"}, {Args: "group lag q", Code: 1, Want: "unknown group"}})
	})
}

func TestStreamsGroupCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create words -p 1"}, {Args: "produce words", Stdin: "a\nb\nc\n"}})
		client, err := harness.NewClient(t, kgo.SeedBrokers(addr), kgo.ClientID("counter"))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		ctx := testkit.Context(t, time.Minute)
		join := kmsg.NewPtrStreamsGroupHeartbeatRequest()
		join.Group, join.MemberID, join.RebalanceTimeoutMillis, join.ProcessID = "app", "m", 60_000, new("p")
		join.ActiveTasks, join.StandbyTasks, join.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
		join.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
			{SubtopologyID: "0", SourceTopics: []string{"more", "words"}},
		}}
		beat := func(req *kmsg.StreamsGroupHeartbeatRequest, tasks int) {
			testkit.Eventually(t, "the heartbeat succeeds", func() bool {
				kadm.NewClient(client).FindGroupCoordinators(ctx, "app")
				resp, err := req.RequestWith(ctx, client.Broker(1))
				if err != nil {
					t.Fatal(err)
				}
				return resp.ErrorCode == 0 && len(resp.ActiveTasks) == tasks
			})
		}
		beat(join, 0)
		awaitWords(t, "explain app", 0, `NotReady \(streams protocol\), epoch`, `waits: .*more`)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create more -p 2"}})
		beat(join, 1)
		awaitWords(t, "group describe app", 0, `1 members, streams protocol`, `m - counter \S+ \d+ 3 `, `more 1 0 0 0 m words 0 - 3 - m$`)
		harness.RunSteps(t, addr, []harness.Step{{Args: "group reset-offsets app --topic words --to 1", Code: 1, Want: "must have no members"}})
		web := harness.HTTPClientOf(t, client)
		if _, err := web.Change(ctx, "PATCH", "/v1/offsets/app", api.OffsetsChange{To: "end"}); api.Status(err) != http.StatusConflict {
			t.Errorf("reset over HTTP with a member: %v", err)
		}
		beat(&kmsg.StreamsGroupHeartbeatRequest{Group: "app", MemberID: "m", MemberEpoch: -1}, 0)
		harness.RunSteps(t, addr, []harness.Step{{Args: "group reset-offsets app --topic words --to 1"}, {Args: "group list --type streams", Want: "app"}})
		awaitWords(t, "group lag", 0, `app Empty 0 3 2 \S+s$`)
		if v, err := web.Change(ctx, "PATCH", "/v1/offsets/app", api.OffsetsChange{To: "end"}); err != nil || v.Reset.Skipped != 2 {
			t.Errorf("reset over HTTP: %+v, %v", v.Reset, err)
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "group delete app --dry-run", Want: "=would delete app\n"}, {Args: "group delete app", Want: "=deleted app\n"}})
	})
}
