package nodes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func fileWith(t testing.TB, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestImport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const csv = "produce t --format csv --key-field id "
		const dated = "Orders\nid;at\n007;24.12.1990\n008;01.02.1990\n"
		good := fileWith(t, "good.csv", "id,n\n1,2\n")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -c cleanup.policy=compact -c max.message.bytes=2000"},
			{Args: csv + "--timestamp-field at", Stdin: dated, Code: 1, Want: `line 4: at: "01.02.1990" could be 1 February or 2 January: set --date-order`},
			{Args: csv + good + " -", Stdin: "id,n\n1,2\n3\n", Code: 1, Want: "standard input, line 3: the row has 1 cell"},
			{Args: csv, Stdin: "id,n\n1,2\n,3\n", Code: 1, Want: "line 3: the record has no key"},
			{Args: csv, Stdin: "id,n\n1,2\n2," + strings.Repeat("x", 2000), Code: 1, Want: "line 3: MESSAGE_TOO_LARGE"},
			{Args: csv, Stdin: "id,n\n1,2\n2,Z\xfcrich\n", Code: 1, Want: "line 3: not text in the encoding"},
			{Args: csv, Stdin: "no,n\n", Code: 1, Want: `there is no column "id"`},
			{Args: "produce t --format objects --key-field id", Stdin: "{\"id\":1}\n{}", Code: 1, Want: `line 2: --key-field: the object has no field "id"`},
			{Args: "produce t --format json " + fileWith(t, "bad.json", `{"key":"a"} {`), Code: 1, Want: "No records were produced"},
			{Args: "produce t --format tsv " + good, Code: 1, Want: "use --format csv"},
			{Args: "produce t --key-field id", Code: 2, Want: "needs --format csv"},
			{Args: csv + "--timestamp-field at", Stdin: "id,at\n1,1990-01-01\n2,2205-01-01\n", Code: 1, Want: "line 3: the timestamp 2205-01-01T00:00:00Z is too far in the future"},
			{Args: "consume t --from start", Want: "="},

			{Args: csv + "--timestamp-field at --date-order dmy -H a=b", Stdin: dated, Want: "2 records to t"},
			{Args: "consume t --from 1 --format %k,%T,%h,%s", Want: `=008,633830400000,a=b,{"id":"008","at":"01.02.1990"}`},
			{Args: "produce t --format objects --key-field c.id --timestamp-field at", Stdin: "[{\n \"c\": {\"id\": 9007199254740993},\n \"at\": 633830400001}]"},
			{Args: "consume t --from 2 --format %k,%T,%s", Want: `=9007199254740993,633830400001,{"c":{"id":9007199254740993},"at":633830400001}`},
			{Args: "produce t --format tsv --key-field k --value-field v --keep-apostrophes", Stdin: "k\tv\na\t\nb\t\"\"\nc\t'=1\n"},
			{Args: "consume t --from 3 --format json --columns value", Want: "={\"value\":null}\n{\"value\":\"\"}\n{\"value\":\"'=1\"}\n"},
			{Args: "produce lines " + good, Want: "--format csv turns rows into JSON objects"},
			{Args: "produce lines --format csv", Stdin: "Customers\n\nname\nAda\n", Want: "line 1 is used as the header"},
			{Args: "produce lines --format json", Stdin: `{"offset":1,"value":"b"} {"offset":0,"value":"a"}`, Want: "the offsets go backwards"},
			{Args: "produce lines --format objects", Stdin: `{"page": 1, "data": [ {"id":1}, {"id":2} ]}`, Want: `per element of "data"`},
			{Args: "produce lines --format objects --key-field id", Stdin: `{"data":[{"id":1}]}`, Code: 1, Want: `per element of "data"`},
			{Args: "topic create recent -c message.timestamp.before.max.ms=1000"},
			{Args: "produce recent --format csv --timestamp-field at", Stdin: "at\n1990-01-01\n", Code: 1, Want: "too far in the past"},
			{Args: "topic alter recent --config message.timestamp.type=LogAppendTime"},
			{Args: "produce recent --format csv --timestamp-field at", Stdin: "at\n1990-01-01\n", Want: "1 record"},
		})
	})
}

// An export can be larger than the room for temporary files.
func TestExportNeedsNoTemporaryFile(t *testing.T) {
	export := fileWith(t, "export.json", strings.Repeat(`{"value":"`+strings.Repeat("x", 1000)+"\"}\n", 1100))
	broken := fileWith(t, "broken.json", "{")
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(filepath.Dir(export), "data")
		harness.RunSteps(t, harness.StartNode(t, "--data", dir).Ready(t), []harness.Step{
			{Args: "produce t --format objects " + export, Code: 1, Want: "set TMPDIR"},
			{Args: "produce t --format json " + export + " " + broken, Code: 1, Want: "No records were produced"},
			{Args: "produce t --format json " + export},
			{Args: "consume t --from 1098 --format %o,", Want: "=1098,1099,"},
		})
	})
}

func TestImportLosesNoRowSilently(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const csv, headless = "produce t --format csv", "Ada;11.99\nBo;12.99\n"
		const titled = "Sales,Spring\nname,price\nAda,1\nBo,2\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: csv, Stdin: headless, Code: 1, Want: `line 1: "11.99" looks like data, not like the name of a column: name the columns with --columns`},
			{Args: csv + " --columns name", Stdin: "Ada,11.99\n", Code: 1, Want: "line 1: the row has 2 cells"},
			{Args: csv + " --columns name,price", Stdin: "name,price\n", Code: 1, Want: "as its header: leave out --columns"},
			{Args: csv, Stdin: "Ada,NULL\nBo,12\n", Code: 1, Want: `"NULL" looks like data`},
			{Args: csv, Stdin: "Ada,n/a\nBo,12\n", Code: 1, Want: `"n/a" looks like data`},
			{Args: csv, Stdin: "Ada,\\N\nBo,2024-01-01\n", Code: 1, Want: "looks like data"},
			{Args: "produce sales --format csv", Stdin: "product,NA,EU\ntea,1,2\n", Want: "1 record"},
			{Args: csv + " --columns a,a", Stdin: headless, Code: 2, Want: "a different name"},
			{Args: csv + " --columns a,b --header-line 1", Stdin: headless, Code: 2, Want: "excludes --header-line"},
			{Args: csv + " --columns name,price --key-field name", Stdin: headless},
			{Args: "consume t --from start --format %k%s", Want: `=Ada{"name":"Ada","price":"11.99"}Bo{"name":"Bo","price":"12.99"}`},
			{Args: csv + " --columns a,b,c", Stdin: "1, \"x, y\", 2\n"},
			{Args: "consume t --from 2", Want: `={"a":"1","b":"x, y","c":"2"}` + "\n"},
			{Args: csv + " --header-line 1", Stdin: headless, Want: "1 record"},
			{Args: csv + " --key-field size", Stdin: "size,36\nS,5\n", Want: "1 record"},
			{Args: csv + " --columns a,b", Stdin: "name,price\nAda,1\n", Want: "looks like a header"},
			{Args: csv, Stdin: "Ada,London\nBo,Paris\n", Want: "line 1 is used as the header (Ada"},
			{Args: csv, Stdin: "id,note\n1,\"big\n2,small\n3,5\"\n", Want: "line 2: one record has several lines that look like rows"},
			{Args: csv, Stdin: "id\n1\r2\n", Want: "line 2: one record has several lines"},
			{Args: csv, Stdin: "id\n1\n\n2\n", Want: "line 3: skipped this empty row"},
			{Args: csv, Stdin: "id,n\n1,2\n,\n", Want: "line 3: skipped this empty row"},
			{Args: csv, Stdin: titled, Want: "line 1 is used as the header; if it is a title, set --header-line"},
			{Args: csv, Stdin: "Sales,by,year\nregion,2025,2026\nwest,1,2\n", Want: "if it is a title"},
			{Args: csv, Stdin: "Sales,in,spring\n,name,price\n0,Ada,$1\n1,Bo,\n", Want: "if it is a title"},
			{Args: csv, Stdin: "Staff,Spring\nname,city\nAda,London\n", Want: "if it is a title"},
			{Args: csv, Stdin: "id,\"note\n1,big\n2,5\"\n3,small\n", Want: "line 1: one record has several lines"},
			{Args: csv, Stdin: "id,n,\n1,2,\n,,\n", Want: "line 3: skipped this empty row"},
			{Args: csv + " --header-line 2", Stdin: titled, Want: "2 records"},
			{Args: csv, Stdin: "time,temp\ns,C\n1,20.5\n2,21\n", Want: "3 records"},
			{Args: csv, Stdin: "region,sales\nwest,pending\nnorth,3\nsouth,4\n", Want: "3 records"},
			{Args: csv, Stdin: "name,age\nAda,unknown\nBo,3\nCy,4\n", Want: "3 records"},
		})
		for _, clean := range []string{
			"name,born,died\nAda,1915,1952\nBo,1920,2001\n", "name,age\nAda,\nBo,3\n", "id,\"net\nprice\"\n1,2\n\n",
		} {
			code, _, errs := harness.RunWith(t, clean, strings.Fields(csv)...)
			if code != 0 || strings.Contains(errs, "line") {
				t.Errorf("%q: exit code %d, %s", clean, code, errs)
			}
		}
	})
}

func TestImportWithSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := harness.RegistryNode(t)
		for name, text := range map[string]string{
			"a.avsc": `{"type":"record","name":"R","fields":[{"name":"id","type":"string"},{"name":"price","type":["null","double"]},
			{"name":"paid","type":"boolean"},{"name":"tags","type":{"type":"array","items":"int"}},
			{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
			{"name":"c","type":["null",{"type":"record","name":"C","fields":[{"name":"n","type":"long"}]}]}]}`,
			"p.proto": `syntax = "proto3"; import "google/protobuf/timestamp.proto";
			message R { string id = 1; optional double price = 2; bool paid = 3; repeated int32 tags = 4; google.protobuf.Timestamp at = 5; C c = 6; }
			message C { int64 n = 1; }`,
			"j.json": `{"type":"object","additionalProperties":false,"definitions":{"n":{"type":"integer"}},"properties":{
			"id":{"type":"string"},"price":{"oneOf":[{"type":"null"},{"type":"number"}]},"paid":{"enum":[true,false]},"tags":{"type":"array"},
			"at":{"type":"string"},"c":{"type":"object","properties":{"n":{"$ref":"#/definitions/n"}}}}}`,
		} {
			const columns = "key,id,price,paid,tags,at,c.n"
			const saved = "Key;ID;price;paid;tags;at;c.n\na;007;-1.234,5;TRUE;[1];1990-01-02T00:00:00Z;9007199254740993\nb;8;;no;[];1990-01-02T00:00:00Z;\n"
			const clean = columns + "\na,007,-1234.5,true,[1],1990-01-02T00:00:00Z,9007199254740993\nb,8,,false,[],1990-01-02T00:00:00Z,\n"
			produce := "produce " + name + " --format csv --schema " + fileWith(t, name, text)
			consume := "consume " + name + " --columns " + columns + " --from "
			harness.RunSteps(t, addr, []harness.Step{
				{Args: produce + " --key-field key", Stdin: saved, Code: 1, Want: `line 2: price: the value of "-1.234,5" depends on the decimal separator`},
				{Args: produce + " --key-field key", Stdin: strings.Replace(clean, "false", "maybe", 1), Code: 1, Want: "line 3: the value does not fit"},
				{Args: produce + " --key-field key --decimal comma", Stdin: saved},
				{Args: consume + "0", Want: "=" + clean},
				{Args: produce + " --key-field key", Stdin: clean},
				{Args: consume + "2", Want: "=" + clean},
			})
			_, whole, _ := harness.Run(t, "consume", name, "--until", "2", "--format", "csv")
			_, objects, _ := harness.Run(t, "consume", name, "--until", "2", "--format", "json", "--columns", columns)
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "produce " + name + " --format csv", Stdin: whole, Code: 1, Want: "set --schema to encode it again"},
				{Args: produce, Stdin: whole},
				{Args: consume + "4", Want: "=" + clean},
				{Args: produce + " --format objects", Stdin: objects, Code: 1, Want: "line 1: the value does not fit"},
				{Args: produce + " --format objects --key-field key", Stdin: objects},
				{Args: consume + "6", Want: "=" + clean},
			})
		}
	})
}

// The partitions are those that Java's BuiltInPartitioner and kcat chose, and those of the formula
// in Sarama's hashPartitioner.
func TestPartitioners(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		keys := strings.Fields("a b c d order-4711 Zoë 007 customer-42")
		for name, want := range map[string]string{"murmur2": "56011101", "crc32": "44020445", "fnv1a": "65303134"} {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "topic create -p 7 " + name},
				{Args: "produce " + name + " -K : --partitioner " + name, Stdin: strings.Join(keys, ":\n") + ":"},
			})
			_, got, _ := harness.Run(t, "consume", name, "--from", "start", "--format", " %k=%p")
			for i, key := range keys {
				if !strings.Contains(got, " "+key+"="+want[i:i+1]) {
					t.Errorf("%s: want %s in partition %c:%s", name, key, want[i], got)
				}
			}
		}
	})
}
