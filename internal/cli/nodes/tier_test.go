package nodes

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// uploadedTopic starts a node with the topic orders, of which two records are in one object. It
// returns the node's address and the object's file.
func uploadedTopic(t testing.TB, bucket string, args ...string) (addr, object string) {
	t.Helper()
	_, addr = harness.StartWithBucket(t, bucket, args...)
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
		{Stdin: "first\n", Args: "produce orders"},
		{Stdin: "other\n", Args: "produce orders"},
		{Args: "tier flush orders"},
	})
	objects, _ := filepath.Glob(bucket + "/*/topics/*/0/*.segment")
	if len(objects) != 1 {
		t.Fatalf("objects %v", objects)
	}
	return addr, objects[0]
}

// TestTierVerifyOfDamagedReplica: the objects are intact, but a damaged replica may have written
// them.
func TestTierVerifyOfDamagedReplica(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		data := t.TempDir()
		addr, _ := uploadedTopic(t, t.TempDir(), "--data", data)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create other"}, {Args: "tier verify"}})
		segments, _ := filepath.Glob(data + "/partitions/*/00000000000000000000.log")
		if len(segments) != 1 {
			t.Fatalf("segments %v", segments)
		}
		if err := os.Remove(segments[0]); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "audit --now", Code: 1},
			{Args: "tier verify", Code: 1, Want: "orders/0 on node 1: the replica is damaged"},
			{Args: "tier verify other"},
		})
	})
}

func TestTierVerify(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		addr, object := uploadedTopic(t, bucket)
		key := strings.TrimPrefix(object, bucket+"/")
		content, err := os.ReadFile(object)
		if err != nil {
			t.Fatal(err)
		}
		replace := func(content []byte) {
			if err := os.WriteFile(object, content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{{Args: "tier verify --read", Want: "=1 object with 146 B of records verified\n"}})

		replace(bytes.Replace(content, []byte("first"), []byte("FIRST"), 1))
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "tier verify orders", Want: "=1 object with 146 B of records verified\n"},
			{Args: "tier verify orders --read", Code: 1, Want: "\norders/0   damaged  " + key + "  "},
			{Args: "tier verify orders --read", Code: 1, Want: "chronik: 0 objects missing, 1 damaged\n"},
		})

		replace(content[:10])
		harness.RunSteps(t, addr, []harness.Step{{Args: "tier verify", Code: 1, Want: "damaged  " + key + "  it has 10 bytes instead of "}})

		if err := os.Remove(object); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "tier verify", Code: 1, Want: "\norders/0   missing  " + key + "  offsets 0 to 1\n"},
			{Args: "tier verify", Code: 1, Want: "chronik: 1 object missing, 0 damaged\n"},
			{Args: "tier verify", Code: 1, Want: "only if no node has their records"},
			{Args: "tier verify --json", Code: 1, Want: `"kind": "missing"`},
		})
	})
}

// TestDescribeStorage checks the sizes in the bucket and on the leader, and the reason why records
// are not uploaded. A batch has 73 bytes.
func TestDescribeStorage(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := filepath.Join(t.TempDir(), "bucket")
		if err := os.Mkdir(bucket, 0o700); err != nil {
			t.Fatal(err)
		}
		addr, _ := uploadedTopic(t, bucket)
		await := func(row string) {
			t.Helper()
			testkit.Eventually(t, "topic describe prints "+row, func() bool {
				var out bytes.Buffer
				harness.Execute(t.Context(), []string{"topic", "describe", "orders"}, nil, &out, &out)
				return strings.Contains(regexp.MustCompile("  +").ReplaceAllString(out.String(), "|"), "PARTITION|IN THE BUCKET|SIZE|OBJECTS|ON THE LEADER|SIZE|NOT UPLOADED\n"+row)
			})
		}
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "third\n", Args: "produce orders"}})
		await("0|0 to 2|146 B|1|0 to 3|219 B|73 B: the active segment is not closed yet\n")

		move(bucket, bucket+".away")
		harness.RunSteps(t, addr, []harness.Step{{Args: "tier flush orders --timeout 1s", Code: 1}})
		await("0|0 to 2|146 B|1|0 to 3|219 B|73 B: uploads have failed since ")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic describe orders", Want: "the directory does not exist"},
			{Args: "topic describe orders --json", Want: `"failing": true`},
		})

		move(bucket+".away", bucket)
		await("0|0 to 3|219 B|2|0 to 3|219 B|-\n")
	})
}
