package nodes

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/node/broker"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestLinkedTopicsCanBeReadSearchedTieredAndTables(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "bucket=file://"+nodetest.Dir(t), "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1",
			"log.retention.check.interval.ms=100", "remote.log.manager.task.interval.ms=200")
		l := newLinked(t, n)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.Produce(t, l.source, "orders", 0, 10)
		l.create(`,"topic_config":{"remote.storage.enable":"true","local.retention.bytes":"1","chronik.search":"true"}`)
		l.awaitEnd("orders", 0, 10)
		n.Change(t, "PATCH /v1/topics/orders", `{"config":{"chronik.table":"iceberg","chronik.table.interval.ms":"1000"}}`)
		testkit.Eventually(t, "the rows of the table", func() bool { return nodetest.TableRows(l.ctx, n, "orders") == 10 })
		if err := n.Uploads.FlushPartition(l.ctx, n.Image().Topic("orders").TopicPartition(0)); err != nil {
			t.Fatal(err)
		}
		nodetest.Produce(t, l.source, "orders", 10, 20)
		l.awaitEnd("orders", 0, 20)
		testkit.Eventually(t, "records that are only in the bucket", func() bool { return n.Partition(t, "orders").LocalStart() >= 10 })

		nodetest.Consume(t, n, 20, kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("readers"))
		l.awaitTexts("/v1/topics/orders/records?order=oldest", "record 0", "record 19")
		l.awaitTexts("/v1/search?topic=orders&query=7", "record 7")
		l.awaitTexts("/v1/search?topic=orders&query=17", "record 17")
		testkit.Eventually(t, "the later rows of the table", func() bool { return nodetest.TableRows(l.ctx, n, "orders") == 20 })
	})
}

// A producer commits, aborts and commits at the source, and after the cutover another one does so
// here. Consumers, verification, the table and the way back get exactly the committed records.
func TestLinkOfSuccessiveTransactions(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		n, kind := startLinkNode(t, "bucket=file://"+nodetest.Dir(t)), nodetest.Producers(t)
		l := linkedPair(t, startLinkNode(t, openSource...), n)
		want := func(n *nodetest.Node, values string) {
			t.Helper()
			var got []string
			for _, r := range l.committed(n, "orders", len(strings.Fields(values))) {
				got = append(got, string(r.Value))
			}
			if strings.Join(got, " ") != values {
				t.Fatalf("the committed records are %q, want %s", got, values)
			}
		}
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		// No two sets of these transactions have the same number of records.
		kind.Alternate(t, l.source.Client(t, kind.Producer("t")...), "orders", "a", "x x", "b c d e")
		l.create("")
		l.awaitEnd("orders", 0, 10)
		if r := l.done("verify", `{"run":"a"}`).Compared[0]; r.Records != 7 || r.Committed != 5 || r.Difference != "" {
			t.Errorf("compared %+v", r)
		}
		n.Change(t, "PATCH /v1/topics/orders", `{"config":{"chronik.table":"iceberg","chronik.table.interval.ms":"1000"}}`)
		testkit.Eventually(t, "the rows of the table", func() bool { return nodetest.TableRows(l.ctx, n, "orders") > 0 })
		if rows := nodetest.TableRows(l.ctx, n, "orders"); rows != 5 {
			t.Errorf("the table has %d rows, want 5", rows)
		}
		want(n, "a b c d e")

		l.done("cutover", orders)
		kind.Alternate(t, n.Client(t, kind.Producer("t")...), "orders", "f", "y", "g")
		want(n, "a b c d e f g")
		l.done("back", orders, "returned 2 records")
		want(l.source, "a b c d e f g")
	})
}

func TestLinkedTopicsRefuseWritesOverHTTP(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 3)
		nodetest.Produce(t, l.target, "own", 0, 1)
		l.create("")
		l.awaitEnd("orders", 0, 3)
		const v2, value = "application/vnd.kafka.json.v2+json", `"value":{"type":"JSON","data":1}`
		v3 := "POST /v3/clusters/" + l.target.Image().ClusterID() + "/topics/orders/records"
		for _, r := range []struct{ request, kind, body string }{
			{"POST /v1/topics/orders/records", "application/json", `{"value":1}`},
			{"POST /v1/topics/own/copy", "application/json", `{"to":"orders","partition":0,"offset":0}`},
			{"POST /topics/orders", v2, `{"records":[{"value":1}]}`},
			{"POST /topics/orders/partitions/0", v2, `{"records":[{"value":1}]}`},
			{v3, "application/json", `{` + value + `}`},
			{v3 + ":batch", "application/json", `{"entries":[{"id":"1",` + value + `}]}`},
			{"PATCH /v1/topics/orders", "application/json", `{"partitions":2}`},
			{"DELETE /v1/topics/orders", "application/json", ""},
		} {
			if status, text := l.target.Request(t, r.request, r.body, "Content-Type", r.kind); status >= 500 || !strings.Contains(text, "link old") {
				t.Errorf("%s: %d %s", r.request, status, text)
			}
		}
		l.write(l.there, "orders", 0, 1)
		l.awaitEnd("orders", 0, 4)
		l.awaitEqual(l.target, "orders", 0)
	})
}

// The only place of a link's password is its file in the directory for logins.
func TestLinkKeepsItsSecrets(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const secret, module = "hunter2hunter2", "org.apache.kafka.common.security.plain.PlainLoginModule required "
		cfg, err := config.Load(config.Sources{
			Set:     []string{"data=/data", "http=none", "kafka=sasl://127.0.0.1:0,127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN"},
			Environ: []string{"CHRONIK_SASL_JAAS_CONFIG=" + module + `user_link="` + secret + `";`},
		})
		if err != nil {
			t.Fatal(err)
		}
		source := nodetest.StartNode(t, cfg, vfstest.NewMem(0))
		addrs, _ := source.Serves()
		there := nodetest.NewClient(t, kgo.SeedBrokers(addrs[1]))
		defer there.Close()
		nodetest.CreateTopic(t, kadm.NewClient(there), "orders", 1)

		dir, bucket := t.TempDir(), t.TempDir()
		cfg = nodetest.Load(t, dir+"/data", "bucket=file://"+bucket, "backup.interval.ms=1000", "audit.log="+dir+"/audit.log", "http.admin.tokens="+nodetest.TokenFile(t))
		n := nodetest.NewNode(t, cfg, vfs.OS{})
		n.Deps.Logger = slog.New(slog.NewTextHandler(n.Log, &slog.HandlerOptions{Level: slog.LevelDebug}))

		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l := &linked{t: t, ctx: testkit.Context(t, 2*time.Minute), source: source, target: n}
		request := func(request, body string) (status int) {
			status, text := n.Request(t, request, body)
			if strings.Contains(text, secret) {
				t.Errorf("%s: %s", request, text)
			}
			return status
		}
		address := strings.TrimPrefix(addrs[0], "sasl://")
		body := func(address, jaas string) string {
			text, _ := json.Marshal(api.NewLink{Name: "old", Source: []string{address}, Login: &api.LinkLogin{Properties: map[string]string{
				"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": module + jaas}}})
			return string(text)
		}
		right := `username="link" password="` + secret + `";`
		for _, mistake := range []string{
			body(address, `username="other" password="`+secret+`";`), body(address, `username="link" password="`+secret),
			body(address, `username="link" `+secret+`;`), body("link:"+secret+"@"+address, right), `{"name":"old","login":{"properties":"` + secret + `"}}`,
		} {
			if status := request("POST /v1/links", mistake); status != 400 {
				t.Errorf("%s: %d", mistake, status)
			}
		}
		if status := request("POST /v1/links", body(address, right)); status != 200 && status != 201 {
			t.Fatal(status)
		}
		l.write(there, "orders", 0, 3)
		l.awaitEnd("orders", 0, 3)
		names := strings.NewReplacer("{link}", "old", "{topic}", "orders", "{partition}", "0")
		endless := regexp.MustCompile(`/debug/|/events|stream|\{`)
		for _, route := range web.Patterns(broker.Features(new(web.Node))) {
			if route = names.Replace(route); strings.HasPrefix(route, "GET ") && !endless.MatchString(route) {
				request(route, "")
			}
		}
		testkit.Eventually(t, "the link in a backup and in the audit log", func() bool {
			return len(filesWith(t, bucket, address)) > 0 && len(filesWith(t, dir+"/audit.log", address)) > 0
		})
		login := filepath.Join(dir, "data", "links", n.Image().Link("old").Login)
		if found := fmt.Sprint(filesWith(t, dir, secret), filesWith(t, bucket, secret)); found != "["+login+"] []" {
			t.Errorf("the password is in %s", found)
		}
		if info, err := os.Stat(login); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the login: %v, %v", info, err)
		}
		if strings.Contains(n.Log.String(), secret) {
			t.Errorf("the password is in the log:\n%s", n.Log)
		}
	})
}

// filesWith returns the files at or below a path that contain a text.
func filesWith(t *testing.T, root, text string) (names []string) {
	err := filepath.WalkDir(root, func(name string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(name); strings.Contains(string(content), text) { // the node removes files meanwhile
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}
