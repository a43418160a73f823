package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// uploadedTopic starts a node with the topic orders, of which two records are in one object. It
// returns the node's address and the object's file.
func uploadedTopic(t testing.TB, bucket string) (addr, object string) {
	t.Helper()
	_, addr = startWithBucket(t, bucket)
	runSteps(t, addr, []step{
		{args: "topic create orders -p 1 -c remote.storage.enable=true"},
		{stdin: "first\n", args: "produce orders"},
		{stdin: "other\n", args: "produce orders"},
		{args: "tier flush orders"},
	})
	objects, _ := filepath.Glob(bucket + "/*/topics/*/0/*.segment")
	if len(objects) != 1 {
		t.Fatalf("objects %v", objects)
	}
	return addr, objects[0]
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
		runSteps(t, addr, []step{{args: "tier verify --read", want: "=1 object with 146 B of records verified\n"}})

		replace(bytes.Replace(content, []byte("first"), []byte("FIRST"), 1))
		runSteps(t, addr, []step{
			{args: "tier verify orders", want: "=1 object with 146 B of records verified\n"},
			{args: "tier verify orders --read", code: 1, want: "\norders/0   damaged  " + key + "  "},
			{args: "tier verify orders --read", code: 1, want: "chronik: 0 objects missing, 1 damaged\n"},
		})

		replace(content[:10])
		runSteps(t, addr, []step{{args: "tier verify", code: 1, want: "damaged  " + key + "  it has 10 bytes instead of "}})

		if err := os.Remove(object); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "tier verify", code: 1, want: "\norders/0   missing  " + key + "  offsets 0 to 1\n"},
			{args: "tier verify", code: 1, want: "chronik: 1 object missing, 0 damaged\n"},
			{args: "tier verify --json", code: 1, want: `"kind": "missing"`},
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
				execute(t.Context(), []string{"topic", "describe", "orders"}, nil, &out, &out)
				return strings.Contains(regexp.MustCompile("  +").ReplaceAllString(out.String(), "|"), "PARTITION|IN THE BUCKET|SIZE|OBJECTS|ON THE LEADER|SIZE|NOT UPLOADED\n"+row)
			})
		}
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		runSteps(t, addr, []step{{stdin: "third\n", args: "produce orders"}})
		await("0|0 to 2|146 B|1|0 to 3|219 B|73 B: the active segment is not closed yet\n")

		move(bucket, bucket+".away")
		runSteps(t, addr, []step{{args: "tier flush orders --timeout 1s", code: 1}})
		await("0|0 to 2|146 B|1|0 to 3|219 B|73 B: uploads have failed since ")
		runSteps(t, addr, []step{
			{args: "topic describe orders", want: "the directory does not exist"},
			{args: "topic describe orders --json", want: `"failing": true`},
		})

		move(bucket+".away", bucket)
		await("0|0 to 3|219 B|2|0 to 3|219 B|-\n")
	})
}
