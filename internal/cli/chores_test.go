package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

func TestCopyAndDeleteOffsets(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "1\n2\n3\n", Args: "produce a"},
			{Stdin: "1\n2\n3\n", Args: "produce b"},
			{Args: "group reset-offsets old -t a -t b --to 2"},
			{Args: "group copy-offsets old new --dry-run", Want: "b      0          -     2\nchronik: nothing was changed"},
			{Args: "group describe new", Code: 1, Want: "unknown group new"},
			{Args: "group copy-offsets old new -t c", Code: 1, Want: "no committed offsets in topic c"},
			{Args: "group copy-offsets none new", Code: 1, Want: "unknown group none"},
			{Args: "group copy-offsets old new -t a", Want: "=TOPIC  PARTITION  FROM  TO\na      0          -     2\n"},
			{Args: "consume a -g new -n 1", Want: "=3\n"},
			{Args: "group delete-offsets old", Code: 2, Want: "want --topic"},
			{Args: "group delete-offsets old -t a --dry-run", Want: "a      0          2\nchronik: nothing was changed"},
			{Args: "group delete-offsets old -t a", Want: "=TOPIC  PARTITION  DELETED\na      0          2\n"},
			{Args: "group delete-offsets old -t a", Code: 1, Want: "no committed offsets in topic a"},
			{Args: "group lag old -p", Want: "old    b      0          2"},

			{Args: "group reset-offsets workers --share -t a -t b --to 1"},
			{Args: "group copy-offsets workers helpers"},
			{Args: "consume a --share -g helpers -n 2", Want: "=2\n3\n"},
			{Args: "group delete-offsets workers -t a --dry-run", Want: "nothing was changed"},
			{Args: "group delete-offsets workers -t a", Want: "a      0          1"},
			{Args: "group delete-offsets workers -t a", Code: 1, Want: "no committed offsets in topic a"},
		})
		if code, _, stderr := harness.Run(t, "group", "copy-offsets", "old", ""); code != 2 {
			t.Errorf("to an empty name: exit code %d, %s", code, stderr)
		}
	})
}

// A static member keeps its place after it has stopped.
func TestRemoveStaticMember(t *testing.T) {
	for _, protocol := range []string{"classic", "consumer"} {
		clitest.Bubble(t, func(t testing.TB) {
			addr, _, _ := harness.PlainNode(t)
			harness.RunSteps(t, addr, []harness.Step{
				{Stdin: "1\n", Args: "produce a"}, {Stdin: "1\n", Args: "produce b"}, {Args: "group reset-offsets g -t a -t b --to start"},
			})
			if protocol == "classic" {
				member := harness.Connect(t, addr, kgo.ConsumerGroup("g"), kgo.InstanceID("pod-1"), kgo.ConsumeTopics("a"))
				member.PollFetches(t.Context())
				member.Close()
			} else {
				join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
				join.Group, join.MemberID, join.InstanceID, join.RebalanceTimeoutMillis = "g", "m", new("pod-1"), 60_000
				join.SubscribedTopicNames, join.Topics = []string{"a"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
				if resp, err := join.RequestWith(t.Context(), harness.Connect(t, addr)); err != nil || resp.ErrorCode != 0 {
					t.Fatal(resp, err)
				}
			}
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "group delete-offsets g -t a --dry-run", Code: 1, Want: "subscribes to a"},
				{Args: "group copy-offsets g h", Want: "group g has members", Advice: true},
				{Args: "group copy-offsets h g --dry-run", Code: 1, Want: "must have no members"},
				{Args: "group delete-offsets g -t b", Want: "DELETED"},
				{Args: "group remove-member g pod-1 pod-2", Code: 1, Want: "has no member pod-2"},
				{Args: "group remove-member g pod-1 --dry-run", Want: "would remove pod-1"},
				{Args: "group describe g", Want: " 1 members"},
				{Args: "group remove-member g pod-1", Want: "removed pod-1"},
				{Args: "group describe g", Want: " 0 members"},
			})
		})
	}
}

func TestRemoveMemberWithoutLeaveGroup(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "1\n", Args: "produce a"}, {Args: "consume a -g other --from start -n 1"}})
		share := kmsg.NewPtrShareGroupHeartbeatRequest()
		share.GroupID, share.MemberID, share.SubscribedTopicNames = "share", "m", []string{"a"}
		streams := testkit.FullRequest(int16(kmsg.StreamsGroupHeartbeat), "a", "streams", [16]byte{}).(*kmsg.StreamsGroupHeartbeatRequest)
		streams.MemberID = "m"
		for group, join := range map[string]kmsg.Request{"share": share, "streams": streams} {
			if _, err := harness.Connect(t, addr).SeedBrokers()[0].Request(t.Context(), join); err != nil {
				t.Fatal(err)
			}
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "group remove-member " + group + " m --dry-run", Want: "would remove "},
				{Args: "group remove-member " + group + " m", Want: "removed "},
				{Args: "group describe " + group, Want: " 0 members"},
			})
		}
	})
}

func TestPreviewsOfChoresCheckPermissions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		_, addr := harness.StartSecure(t, dir)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		t.Setenv(connect.EnvPassword, "of alice")
		steps := []harness.Step{
			{Stdin: "of alice\n", Args: "user add alice"},
			{Stdin: "1\n", Args: "produce a"},
			{Args: "acl allow alice describe a --group *"},
		}
		for group, kind := range map[string]string{"g": "", "workers": " --share"} {
			preview := "group delete-offsets " + group + " -t a --dry-run --user alice"
			steps = append(steps, []harness.Step{
				{Args: "group reset-offsets " + group + " -t a --to start" + kind},
				{Args: "group copy-offsets " + group + " h --dry-run --user alice", Code: 1, Want: "acl why alice read --group h`"},
				{Args: preview, Code: 1, Want: "acl why alice delete --group " + group},
				{Args: "acl allow alice delete --group " + group},
				{Args: preview, Code: 1, Want: "acl why alice read a"},
			}...)
		}
		harness.RunSteps(t, addr, steps)
	})
}

func TestChoresWarn(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `{"Customer No":1001}` + "\n", Args: "produce keyed -k a"},
			{Stdin: "1\n", Args: "produce plain"},
			{Args: "topic create wide -p 3"},
			{Stdin: harness.WorkersState, Args: "apply -"},
		})
		check := func(stdin, args, warning string, want bool) {
			t.Helper()
			if code, _, stderr := harness.RunWith(t, stdin, testkit.Words(args)...); code != 0 || strings.Contains(stderr, warning) != want {
				t.Errorf("%s: exit code %d, %q", args, code, stderr)
			}
		}
		_, copied, _ := harness.Run(t, "consume", "keyed", "--from", "start", "--format", "json")
		check(copied, "produce wide --format json", "so keys decide the partitions", true)
		check(`{"key":"a","partition":0}`, "produce wide --format json", "leaves the others empty", true)
		check(copied, "produce wide --format json --partition -1", "empty", false)
		check(copied, "produce keyed --format json", "empty", false)

		check("", "topic alter keyed -p 2 --dry-run", "keyed has records with keys", true)
		check("", "topic alter keyed -p 2", "keyed has records with keys", true)
		check("", "topic alter plain -p 2", "keys", false)

		harness.RunSteps(t, addr, []harness.Step{{Args: "group reset-offsets workers --share -t jobs --to start"}})
		check("", "queue retry workers --dry-run", "share.isolation.level", false)
		harness.PostLetters(t, addr, harness.LetterOf("workers", "jobs", 7, "only a copy can be sent"))
		check("", "queue retry workers --dry-run", "share.isolation.level=read_committed", true)
		harness.RunSteps(t, addr, []harness.Step{{Args: "group config workers -c share.isolation.level=read_committed"}})
		check("", "queue retry workers", "share.isolation.level", false)

		for query, want := range map[string]bool{"Customer No:1001": true, `1001 "Customer No":1001`: false, "1001 key:a": false, "tea AND No:1001": false} {
			if _, _, stderr := harness.Run(t, "search", "keyed", query); strings.Contains(stderr, "quote it") != want ||
				want && !strings.Contains(stderr, `"Customer No":1001`) {
				t.Errorf("%s: %s", query, stderr)
			}
		}
	})
}
