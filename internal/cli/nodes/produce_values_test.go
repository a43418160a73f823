package nodes

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestImportOfExpiredRows(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const csv = " --format csv --timestamp-field at "
		half := "at\n1990-01-01\n" + time.Now().UTC().Format(time.RFC3339) + "\n"
		rows := half + "1990-01-02\n"
		old := fileWith(t, "old.csv", rows)
		dated := func(n int) string { return "at\n" + strings.Repeat("1990-01-01\n", n) }
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce t" + csv + old, Code: 1, Want: "has already expired for 2 of 3 rows"},
			{Args: "produce t" + csv + old, Code: 1, Want: "`chronik topic create t --config retention.ms=-1`"},
			{Args: "topic create t"},
			{Args: "produce t" + csv + old, Code: 1, Want: "--allow-expired"},
			{Args: "produce t --format json " + fileWith(t, "old.json", `{"value":"a","timestamp":"1990-01-01"}`), Code: 1, Want: "topic alter t"},
			{Args: "produce t" + csv, Stdin: dated(11), Code: 1, Want: "standard input: the retention of topic t"},
			{Args: "consume t --from start", Want: "="},
			{Args: "topic create empty"},
			{Args: "produce empty" + csv, Stdin: dated(10), Want: "may be deleted within minutes"},
			{Args: "produce missing" + csv, Stdin: dated(1), Want: "may be deleted within minutes"},

			{Args: "produce t --allow-expired" + csv + old, Want: "3 records to t"},
			{Args: "produce t" + csv, Stdin: rows, Want: "3 records to t"}, // now it has an unexpired record
			{Args: "produce t" + csv + old, Want: "3 records to t"},
			{Args: "produce t" + csv, Stdin: rows + strings.Repeat("1990-01-03\n", 98), Code: 1, Want: "100 of 101"},
			{Args: "produce stream --format json", Stdin: `{"value":"a","timestamp":"1990-01-01"}`, Want: "minutes"},
			{Args: "produce t --format csv " + old, Want: "3 records to t"},
			{Args: "produce t" + csv + fileWith(t, "half.csv", half), Want: "may be deleted within minutes"},
			{Args: "topic create kept -c retention.ms=-1"},
			{Args: "produce kept" + csv + old, Want: "3 records to kept"},
			{Args: "topic create compacted -c cleanup.policy=compact"},
			{Args: "produce compacted --key k" + csv + old, Want: "3 records to compacted"},
		})
	})
}

func TestTimesAndIntegersOfImports(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		const at = `{"type":"long","logicalType":"timestamp-millis"}`
		avro := " --schema " + fileWith(t, "o.avsc", `{"type":"record","name":"O","fields":[{"name":"id","type":["null","long"]},
			{"name":"x","type":["null","double"]},{"name":"note","type":["null","string"]},
			{"name":"at","type":["null",`+at+`]},{"name":"all","type":{"type":"array","items":`+at+`},"default":[]}]}`)
		const both = `{"note":"1990-03-14 08:00Z","at":"1990-03-14 08:00:00+00:00","all":["1990-03-14T09:00:00.000+0100"]}`
		const want = `{"note":"1990-03-14 08:00Z","at":"1990-03-14T08:00:00Z","all":["1990-03-14T08:00:00Z"]}` + "\n"
		const landed = "topic,partition,offset,timestamp,key,key_type,value,value_type,headers\n" +
			"old,0,0,1969-07-20T20:17:40.000Z,,null,landed,text,\nold,0,1,,,null,never,text,\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce t --format objects" + avro, Stdin: both},
			{Args: "produce t" + avro, Stdin: both},
			{Args: "produce t --format json" + avro, Stdin: `{"value":` + both + `}`},
			{Args: "consume t --from start --format json --columns note,at,all", Want: "=" + want + want + want},
			{Args: "produce t" + avro, Stdin: `{"at":"1990-03-14 08:00"}`, Code: 1, Want: `at: "1990-03-14 08:00" has no time zone: set --timezone`},
			{Args: "produce t --timezone Europe/Berlin --date-order dmy" + avro, Stdin: `{"at":"1.2.1990 08:00"}`},
			{Args: "consume t --from -1 --columns at", Want: "=at\n1990-02-01T07:00:00Z\n"},

			{Args: "produce t --format csv" + avro, Stdin: "id,x\n1.23457E+15,1\n", Code: 1, Want: "line 2: id: \"1.23457E+15\" is an integer that Excel"},
			{Args: "produce t --format csv" + avro, Stdin: "id;x\n1,2E+11;1\n", Code: 1, Want: "last digits are lost"},
			{Args: "produce t --format csv --timestamp-field at", Stdin: "id,at\n1,1.7981E+12\n", Code: 1, Want: "last digits are lost"},
			{Args: "produce t --format csv --key-field id --key-schema " + fileWith(t, "k.avsc", `"long"`),
				Stdin: "id,x\n1E+15,1\n", Code: 1, Want: "last digits are lost"},
			{Args: "produce t --format csv" + avro, Stdin: "id,x,note\n1,1.23457E+15,1E+15\n", Want: "1 record"},

			{Args: "produce old --format csv", Stdin: landed},
			{Args: "consume old --from start --format csv", Want: "=" + landed},
		})
	})
}

// TestColumnsKeepWhatOnlyLooksLikeADecimal: 1250 is valid base64.
func TestColumnsKeepWhatOnlyLooksLikeADecimal(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		proto := fileWith(t, "o.proto", `syntax = "proto3"; message O { Money price = 1; }
			message Money { int64 value = 1; int32 precision = 2; int32 scale = 3; }`)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce p --schema " + proto, Stdin: `{"price":{"value":1250,"precision":4,"scale":2}}`},
			{Args: "consume p --from start --format csv --columns price", Want: `""value"":""1250""`},
		})
	})
}

func TestFieldsOfOddRecords(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		proto := " --schema " + fileWith(t, "o.proto", `syntax = "proto3"; import "confluent/type/decimal.proto";
			import "google/protobuf/timestamp.proto";
			message O { int64 n = 1; confluent.type.Decimal price = 2; repeated google.protobuf.Timestamp at = 3; }`)
		const odd = `{"value":"{\"s\":\"paid\",\"n\":NaN}"} {"value":"\ufeff{\"s\":\"paid\"}"} {"value":"{\"s\":\"paid\""}`
		const keys = `{"key_base64":"KbknAA==","value":"a"} {"key":"ABCD","value":"b"}`
		harness.RunSteps(t, "PLAINTEXT://"+addr, []harness.Step{
			{Args: "produce p --format csv" + proto, Stdin: "n,price\n5,12.50\n-5,5\n"},
			{Args: "produce p" + proto, Stdin: `{"n":7,"price":-5,"at":["1990-03-14 08:00Z"]}`},
			{Args: "search p n:5 --columns price", Want: "=price\n12.50\n"},
			{Args: "search p price:5 --columns n", Want: "=n\n-5\n"},
			{Args: "search p price:>0 --count", Want: "=2\n"},
			{Args: "search p price.scale:2 --count", Want: "=1\n"},

			{Args: "produce j --format json", Stdin: odd},
			{Args: "search j s:paid --count", Want: "=2\n"},
			{Args: "search j s:paid --count", Want: "1 record could not be decoded"},
			{Args: "consume j --from start --columns s,n", Want: "=s,n\npaid,NaN\npaid,\n,\n"},
			{Args: "consume j --from start --columns s", Want: "--columns: 1 record could not be decoded"},

			{Args: "produce k --format json", Stdin: keys},
			{Args: "trace key=700000000 --format %t", Want: "=k"},
			{Args: "delete-key k 700000000", Want: "wrote a tombstone"},
			{Args: "delete-key k 1094861636", Code: 1, Want: "no committed record"},
			{Args: "trace key=1094861636 --format %s", Want: "=b"},
			{Args: "trace key=1094861636", Want: `has the bytes of the text "ABCD"`},
			{Args: "delete-key k 1094861636 --key-decoder int32", Want: "wrote a tombstone"},
		})
	})
}
