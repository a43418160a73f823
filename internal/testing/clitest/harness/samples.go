package harness

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/node/deadletter"
	"chronik/internal/testing/clitest"
)

func ExportedState(t testing.TB, addr string) string {
	t.Helper()
	code, out, errs := Run(t, "export", "-b", addr)
	if code != 0 {
		t.Fatalf("export: exit code %d: %s", code, errs)
	}
	return out
}

// WriteState writes a file for `chronik apply`.
func WriteState(t testing.TB, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// FakeCluster returns a cluster with the topic t, which has ten records in each of two partitions.
func FakeCluster(t testing.TB) (c *kfake.Cluster, all string) {
	t.Helper()
	c, err := kfake.NewCluster(kfake.ListenFn(clitest.Sandbox(t).Listen), kfake.NumBrokers(3), kfake.SeedTopics(2, "t"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	t.Setenv(connect.EnvBootstrap, strings.Join(c.ListenAddrs(), ","))
	return c, TenRecordsEach(t)
}

// TenRecordsEach writes ten records to each of the two partitions of the topic t. It returns
// a line PARTITION@OFFSET for each record.
func TenRecordsEach(t testing.TB) (all string) {
	t.Helper()
	var in strings.Builder
	for i := range 20 {
		fmt.Fprintf(&in, `{"key":"k%d","value":"%d","partition":%d}`+"\n", i%2, i, i%2)
	}
	if code, out, errs := RunWith(t, in.String(), "produce", "t", "--format", "json"); code != exit.OK {
		t.Fatal(out, errs)
	}
	for p := range 2 {
		for o := range 10 {
			all += fmt.Sprintf("%d@%d\n", p, o)
		}
	}
	return all
}

// These are the schemas in the files of InSchemaFiles.
const (
	OrderV1 = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"}]}`
	OrderV2 = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"},` +
		`{"name":"note","type":"string","default":""}]}`
	Money   = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }\n"
	Payment = "syntax = \"proto3\";\nimport \"money.proto\";\n" +
		"message Refund { string why = 1; }\nmessage Payment { Money sum = 1; }\n"
)

// RegistryNode starts a node with a registry, and returns its address and the registry's URL.
func RegistryNode(t testing.TB) (addr, url string) {
	t.Helper()
	_, addr = StartWithBucket(t, t.TempDir(), "--schemas", "127.0.0.1:0")
	client, err := NewClient(t, kgo.SeedBrokers(addr))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	described, err := kadm.NewClient(client).DescribeBrokerConfigs(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range described[0].Configs {
		if c.Key == "schemas" {
			url = "http://" + c.MaybeValue()
		}
	}
	return addr, url
}

// InSchemaFiles changes to a directory with files of schemas.
func InSchemaFiles(t testing.TB) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"v1.avsc": OrderV1, "v2.avsc": OrderV2, "orders-value.json": "\ufeff" + OrderV2, "string.avsc": `"string"`,
		"breaks.avsc": strings.Replace(OrderV2, `"note","type":"string","default":""`, `"price","type":"int"`, 1),
		"wrong.avsc":  `{"type":"recrod"}`, "money.proto": Money, "payment.proto": Payment,
		"events.avsc": `[{"type":"record","name":"Raised","fields":[{"name":"n","type":"int"}]},` +
			`{"type":"record","name":"Lowered","fields":[{"name":"n","type":"int"}]}]`,
		"events.proto": `syntax = "proto3"; message Created { string id = 1; } message Cancelled { string id = 1; }`,
		"event.json":   `{"type":"object","properties":{"n":{"type":"integer"}}}`,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// WorkersState declares the queue workers, with the topic jobs and its dead-letter topic.
const WorkersState = `
topics:
  jobs: {partitions: 1}
  dlq.jobs: {partitions: 1, config: {errors.deadletterqueue.group.enable: true}}
groups:
  workers: {config: {errors.deadletterqueue.topic.name: dlq.jobs, share.auto.offset.reset: earliest}}
`

// LetterOf returns a dead letter. With an empty value, the letter does not include the original
// record.
func LetterOf(group, topic string, offset int64, value string) *kgo.Record {
	l := deadletter.Letter{Group: group, Topic: topic, Offset: offset}
	if value != "" {
		l.Copy = deadletter.Full
	}
	r := &kgo.Record{Topic: "dlq.jobs", Value: []byte(value)}
	for _, h := range l.AppendHeaders(nil) {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	return r
}

// PostLetters writes dead letters.
func PostLetters(t testing.TB, addr string, letters ...*kgo.Record) {
	if err := Connect(t, addr).ProduceSync(t.Context(), letters...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}
