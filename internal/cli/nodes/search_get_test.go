package nodes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/txntest"
)

const someOrders = `{"partition":1,"timestamp":1700000000000,"key":"a","value":"{\"s\":\"old\"}"}
{"partition":0,"timestamp":1700003600000,"key":"a","value":"{\"s\":\"=new\"}"}
{"partition":2,"timestamp":1700003600001,"key":"b","value":"{\"s\":\"old\"}"}
{"partition":2,"timestamp":1700003600002,"value":"no key"}`

func withOrders(t *testing.T, steps []harness.Step) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, append([]harness.Step{
			{Args: "topic create orders -p 3 -c retention.ms=-1"},
			{Stdin: someOrders, Args: "produce orders --format json"},
		}, steps...))
	})
}

func TestGetAndDeleteKey(t *testing.T) {
	withOrders(t, []harness.Step{
		{Args: "get orders a", Want: "={\"s\":\"=new\"}\n"},
		{Args: "get orders a", Want: "several partitions, the newest first: 0, 1"},
		{Args: "get orders A", Code: 1, Want: `no committed record with the key "A"`},
		{Args: "get nothing a", Code: 1, Want: "there is no topic nothing"},
		{Args: "get orders --columns key,partition", Want: "=key,partition\na,0\nb,2\n"},
		{Args: "get orders", Want: "1 record without a key left out"},
		{Args: "delete-key orders a --dry-run", Want: "=would write a tombstone to orders/0\nwould write a tombstone to orders/1\n"},
		{Args: "delete-key orders a", Want: "=wrote a tombstone to orders/0\nwrote a tombstone to orders/1\n"},
		{Args: "delete-key orders a", Want: "already deleted"},
		{Args: "delete-key orders c", Code: 1, Want: "no committed record"},
		{Args: "get orders a", Code: 1, Want: `key "a" is deleted`},
		{Args: "get orders a --deleted --format json", Want: `"key":"a","value":null`},
		{Args: "get orders", Want: "=b\t{\"s\":\"old\"}\n"},
		{Args: "get orders --deleted --format %k", Want: "=ab"},

		{Stdin: `{"key":"7","value":"text"}` + "\n" + `{"key_base64":"AAAABw==","value":"number"}`, Args: "produce orders -p 0 --format json"},
		{Args: "delete-key orders 7", Code: 1, Want: "name one with --key-decoder hex"},
		{Args: "delete-key orders 00000007 --key-decoder hex", Want: "orders is not compacted"},
		{Args: "get orders 7 --key-decoder int32", Code: 1, Want: "is deleted"},
		{Args: "get orders 7 --key-decoder text", Want: "=text\n"},
		{Args: "get orders 7", Code: 1, Want: "still has a value, at orders/0@2; its bytes are 37, not 00000007"},
		{Stdin: `{"key_base64":"AAAABw==","value":"number"}`, Args: "produce orders -p 1 --format json"},
		{Args: "delete-key orders 7 --all-encodings", Want: "=wrote a tombstone to orders/0\nwrote a tombstone to orders/1\n"},
		{Args: "delete-key orders 7", Want: "already deleted"},
		{Args: "delete-key nothing 7", Code: 1, Want: "there is no topic nothing"},
	})
}

func TestDeleteKeyBehindTransaction(t *testing.T) {
	for _, kind := range txntest.Kinds {
		deleteKeyBehindTransaction(t, kind)
	}
}

func deleteKeyBehindTransaction(t *testing.T, kind txntest.Kind) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 2"},
			{Stdin: "old", Args: "produce orders -k a -p 1"},
		})
		client := harness.Connect(t, addr, kind.Producer("open", kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "hidden", Args: "produce orders -k a -p 0"},
			{Args: "delete-key orders a --timeout 2s", Code: 1, Want: "no tombstone was written: an open transaction hides the records of orders/0"},
		})
		ended := make(chan error, 1)
		time.AfterFunc(time.Second, func() { ended <- client.EndTransaction(t.Context(), kgo.TryAbort) })
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "delete-key orders a", Want: "=wrote a tombstone to orders/0\nwrote a tombstone to orders/1\n"},
		})
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	})
}

func TestGetWithSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		file := func(name, text string) string {
			path := filepath.Join(t.TempDir(), name)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		keys := file("k.proto", `syntax = "proto3"; message A { int32 id = 1; } message B { int32 id = 1; }`)
		flags := file("v.avsc", `{"type":"array","items":"boolean"}`)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `{"id":1}|b`, Args: "produce typed -K | --key-message B --key-schema " + keys},
			{Args: `get typed {"@type":"type.googleapis.com/B","id":1}`, Want: "=b\n"},
			{Args: `delete-key typed {"id":1}`, Code: 1, Want: "no committed record"}, // that is an A
			{Stdin: "[" + strings.Repeat("false,", 180_000) + "true]", Args: "produce large -k a --schema " + flags},
			{Args: "get large a", Code: 1, Want: "too large to decode here"},
			{Args: "get large a --raw"},
			{Args: "search large --columns key,value", Code: 1, Want: "too large for a search result"},
			{Args: "search large --columns key", Want: "=key\na\n"},
			{Args: "search large --columns value --raw"},
		})
	})
}

func TestCount(t *testing.T) {
	withOrders(t, []harness.Step{
		{Args: "search orders --count", Want: "=4\n"},
		{Args: "search orders old --count --since 1700000000001", Want: "=1\n"},
		{Args: "search orders absent --count", Want: "=0\n"},
		{Args: "search orders --group-by s", Want: "=S       COUNT\nold     2\n(none)  1\n=new    1\n"},
		{Args: "search orders new --group-by s --format csv", Want: "=s,count\n'=new,1\n"},
		{Args: "search orders --group-by s -n 2", Want: "the 2 largest of 3 groups"},
		{Args: "search orders --group-by x", Want: `no matching record has a value in "x"`},
		{Args: "search orders --interval 1h --format csv", Want: "=time,count\n2023-11-14T22:00:00Z,1\n2023-11-14T23:00:00Z,3\n"},
		{Args: "search orders --group-by s --group-by key", Code: 2, Want: "one field"},
		{Args: "search orders --interval soon", Code: 2, Want: "want a duration"},
		{Args: "search orders --count --oldest", Code: 2, Want: "--oldest cannot be used"},
		{Stdin: "{}\n{\"s\":\n\x00\x00\x00\x00\x07unknown schema\n", Args: "produce orders -k {} --encoding binary"},
		{Args: "search orders --group-by s", Want: "includes 3 records that could not be decoded"},
		{Stdin: "{}", Args: "produce orders -k text"},
		{Args: "search orders --group-by key.id", Want: "includes 4 records that could not be decoded"},
	})
}
