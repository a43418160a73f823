package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestEmptyUntil(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -p 3"}})
		client := harness.Connect(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for partition, ages := range [][]time.Duration{{9, 8, 7, 1, 6, 0}, {9, 8}, {1, 0}} {
			for i, hours := range ages {
				r := &kgo.Record{Topic: "t", Partition: int32(partition), Value: []byte{'0' + byte(i)}, Timestamp: time.Now().Add(-hours * time.Hour)}
				if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
		}
		const read = "consume t --from start --until end -p "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic empty t --until=", Code: 2, Want: "want an offset"},
			{Args: "topic empty t --until -0", Code: 2, Want: "want an offset"},
			{Args: "topic empty t --until soon", Code: 2, Want: "--until soon"},
			{Args: "topic empty t --until @2099-01-01", Code: 2, Want: "in the future"},
			{Args: "topic empty t/1 --until 3", Code: 2, Want: "t/1 ends at 2; use end"},
			{Args: "topic empty t/3", Code: 2, Want: "has no partition 3"},
			{Args: "topic empty t -p -1", Code: 2, Want: "has no partition -1"},
			{Args: "topic empty t/0 -p 1", Code: 2, Want: "leave out --partition"},
			{Args: "topic empty nope --until 1", Code: 1, Want: "UNKNOWN_TOPIC"},
			{Args: "topic empty t --until 3 --dry-run", Want: "there is no offset 3: t/1 ends at 2, t/2 ends at 2"},
			{Args: "topic empty t --until @2h --dry-run", Want: "5 of 10 records"},
			{Args: "topic empty t -p 1,2 --dry-run", Want: "t/1, t/2: this deletes about 4 of 4 records"},
			{Args: "topic empty t/0 --until 3 --dry-run", Want: "(207 B); each replica frees about 207 B within 10 s on a disk that is short of space, and within an hour"},
			{Args: "topic empty t --until start", Want: "deletes no records"},

			{Args: "topic empty t/0 --until 1", Want: "=emptied t/0 until 1\n"},
			{Args: read + "0", Want: "=1\n2\n3\n4\n5\n"},
			{Args: read + "1", Want: "=0\n1\n"},
			{Args: "topic empty t --until @2h", Want: "4 of 9 records"},
			{Args: read + "0", Want: "=3\n4\n5\n"}, // an old record after a young one stays
			{Args: read + "1", Want: "="},
			{Args: read + "2", Want: "=0\n1\n"},
			{Args: "topic empty t -p 0 --until -1", Want: "2 of 3 records"},
			{Args: "topic empty t/2", Want: "=emptied t/2\n"},
			{Args: read + "0,1,2", Want: "=5\n"},
		})
	})
}

func TestAdviceForEmptyingACompactedTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const advice = "topic alter -c cleanup.policy=compact,delete -c retention.ms=-1 -c retention.bytes=-1 c"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create c -p 1 -c cleanup.policy=compact -c retention.ms=1000"},
			{Stdin: "a:1\nb:2\nc:3\n", Args: "produce c -K :"},
			{Args: "topic empty c --until 1", Code: 1, Want: "'chronik " + advice + "'"},
			{Args: advice},
			{Args: "topic empty c --until 1", Want: "up to 1 of 3 records"},
		})
		time.Sleep(11 * time.Minute) // retention runs
		harness.RunSteps(t, addr, []harness.Step{{Args: "consume c --from start --until end", Want: "=2\n3\n"}})
	})
}
