//go:build integration

package broker

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const withRegistry = "schemas=127.0.0.1:0"

// registryClient is a client of a node's REST API.
type registryClient struct {
	t      *testing.T
	url    string
	header http.Header
}

func registryOf(t *testing.T, n *testNode) registryClient {
	return registryClient{t, n.SchemasURL(), http.Header{}}
}

func (r registryClient) try(method, path, body string) (int, string, error) {
	req, err := http.NewRequestWithContext(testkit.Context(r.t, time.Minute), method, r.url+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header, req.Close = r.header, true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// send repeats a request after the errors that clients retry.
func (r registryClient) send(method, path, body string) (status int, text string) {
	r.t.Helper()
	testkit.Eventually(r.t, method+" "+path+" gets a response", func() bool {
		var err error
		if status, text, err = r.try(method, path, body); err != nil {
			r.t.Fatal(err)
		}
		return status != http.StatusInternalServerError
	})
	return status, text
}

// want checks that the response contains a text.
func (r registryClient) want(method, path, body, want string) {
	r.t.Helper()
	if _, got := r.send(method, path, body); !strings.Contains(got, want) {
		r.t.Fatalf("%s %s: got %s, want %s", method, path, got, want)
	}
}

// numbered returns a request for a schema that differs from those of other numbers, and is
// compatible with them.
func numbered(n int) string {
	return fmt.Sprintf(`{"schema":%q}`, fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":"f%d_","type":"int","default":0}]}`, n))
}

func (r registryClient) register(subject string, n int) int {
	r.t.Helper()
	status, text := r.send("POST", "/subjects/"+subject+"/versions", numbered(n))
	var got struct{ ID int }
	if err := json.Unmarshal([]byte(text), &got); err != nil || status != http.StatusOK {
		r.t.Fatalf("register %d in %s: %d %s", n, subject, status, text)
	}
	return got.ID
}

func (r registryClient) wantID(id, n int) {
	r.t.Helper()
	r.want("GET", fmt.Sprint("/schemas/ids/", id), "", fmt.Sprintf("f%d_", n))
}

func (r registryClient) purge(subject string) {
	r.t.Helper()
	r.want("DELETE", "/subjects/"+subject, "", "[")
	r.want("DELETE", "/subjects/"+subject+"?permanent=true", "", "[")
}

func (c *testCluster) schemasLeader() int {
	for _, n := range c.nodes {
		if n != nil {
			return int(n.Image().Topic(metadata.SchemasTopic).Partitions.At(0).Leader) - 1
		}
	}
	return -1
}

// Each node sees a change that another node has acknowledged, and IDs keep their meaning when the
// leader changes under registrations.
func TestSchemasFailover(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, withRegistry)
	for i := range 9 {
		id := registryOf(t, c.nodes[i%3]).register("orders-value", i)
		if id != i+1 {
			t.Fatalf("schema %d has the ID %d", i+1, id)
		}
		registryOf(t, c.nodes[(i+1)%3]).wantID(id, i)
		registryOf(t, c.nodes[(i+2)%3]).want("GET", "/subjects/orders-value/versions/latest", "", fmt.Sprintf(`"version":%d,`, i+1))
	}
	c.awaitFullISR(metadata.SchemasTopic)
	leader := c.schemasLeader()
	var mu sync.Mutex
	meanings := map[int]int{}
	var writers sync.WaitGroup
	begun := make(chan struct{}, 4)
	for w := range 4 {
		r := registryOf(t, c.nodes[(leader+1+w%2)%3])
		writers.Go(func() {
			begin := sync.OnceFunc(func() { begun <- struct{}{} })
			defer begin()
			for n := 100 * (w + 1); n < 100*(w+1)+40; n++ {
				id := r.register(fmt.Sprint("s", n%3), n)
				mu.Lock()
				if other, given := meanings[id]; given || id <= 9 {
					t.Errorf("the ID %d was given to schemas %d and %d", id, other, n)
				}
				meanings[id] = n
				mu.Unlock()
				begin()
			}
		})
	}
	<-begun
	c.stop(leader)
	writers.Wait()
	c.start(leader)
	for _, n := range c.nodes {
		for id, meaning := range meanings {
			registryOf(t, n).wantID(id, meaning)
		}
		if stats, _ := n.schemas.Stats(); stats.Versions != 9+160 {
			t.Errorf("node %d has %d versions, want %d", n.id, stats.Versions, 9+160)
		}
	}
}

// The leader of _schemas need not have the key. Until it is called, such a node does nothing.
func TestSchemasOnOneNodeOnly(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.stop(0)
	c.cfgs[0].Schemas = "127.0.0.1:0"
	c.start(0)
	c.awaitReady()
	r := registryOf(t, c.nodes[0])
	r.want("GET", "/subjects", "", "[]")
	if _, used := c.nodes[1].schemas.Stats(); used || c.nodes[0].Image().Topic(metadata.SchemasTopic) != nil {
		t.Error("a read has started another node's registry, or created the topic")
	}
	res := c.nodes[0].controller.CreateTopics(t.Context(), []metadata.CreateTopic{{
		Name: metadata.SchemasTopic, ID: kafka.NewTopicID(), Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{{2, 3}},
		Config: map[string]string{metadata.SchemasKey: "true", "cleanup.policy": "compact"},
	}}, false)
	if res[0].Err != nil {
		t.Fatal(res[0].Err)
	}
	r.wantID(r.register("s", 1), 1)
}

func TestSchemasSurviveRestart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, withRegistry)
	r := registryOf(t, c.nodes[0])
	r.register("kept", 1)
	r.register("gone", 2)
	r.purge("gone")
	c.stop(0)
	c.start(0)
	r = registryOf(t, c.nodes[0])
	r.want("GET", "/subjects?deleted=true", "", `["kept"]`)
	if id := r.register("new", 3); id != 3 {
		t.Errorf("the next ID is %d", id)
	}
	if _, text := c.nodes[0].get(t, "/metrics"); !strings.Contains(text, "chronik_schemas_versions 2\n") {
		t.Error("the metrics lack the versions")
	}
}

func TestSchemasNeedLevel(t *testing.T) {
	t.Parallel()
	n := newNode(load(t, "/data", withRegistry), vfstest.NewMem(0))
	n.deps.Highest = metadata.SchemasLevel - 1
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer n.stop(t)
	r := registryOf(t, n)
	r.want("GET", "/schemas/ids/1", "", "chronik cluster upgrade")
	r.want("POST", "/subjects/s/versions", numbered(1), "chronik cluster upgrade")
}

// The topic of another registry is only read, until it is taken over; and it can be handed back.
func TestSchemasTakeover(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, "/data", withRegistry), vfstest.NewMem(0))
	defer n.stop(t)
	ctx, client, r := testkit.Context(t, time.Minute), closing(t, n), registryOf(t, n)
	adm := kadm.NewClient(client)
	if _, err := adm.CreateTopic(ctx, 1, 1, nil, metadata.SchemasTopic); err != nil {
		t.Fatal(err)
	}
	write := func(id int) error {
		return client.ProduceSync(ctx, &kgo.Record{
			Topic: metadata.SchemasTopic, Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s","version":%d,"magic":1}`, id),
			Value: fmt.Appendf(nil, `{"subject":"s","version":%d,"id":%[1]d,%s`, id, numbered(id)[1:]),
		}).FirstErr()
	}
	alter := func(key string, value *string) error {
		change := kadm.AlterConfig{Name: key, Value: value}
		if value == nil {
			change.Op = kadm.DeleteConfig
		}
		res, err := adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, metadata.SchemasTopic)
		if err != nil {
			t.Fatal(err)
		}
		return res[0].Err
	}
	if err := write(40); err != nil {
		t.Fatal(err)
	}
	r.wantID(40, 40)
	r.want("POST", "/subjects/s/versions", numbered(40), `{"id":40}`)
	r.want("POST", "/subjects/s/versions", numbered(41), "chronik.schemas=true")
	if err := alter(metadata.SchemasKey, new("true")); !errors.Is(err, kerr.InvalidConfig) {
		t.Errorf("takeover without compaction: %v", err)
	}
	if err := errors.Join(alter("cleanup.policy", new("compact")), alter(metadata.SchemasKey, new("true"))); err != nil {
		t.Fatal(err)
	}
	if err := alter("delete.retention.ms", new("59999")); !errors.Is(err, kerr.InvalidConfig) {
		t.Errorf("tombstones that last less than a minute: %v", err)
	}
	r.want("POST", "/subjects/s/versions", numbered(41), `{"id":41}`)
	_, deleted := adm.DeleteTopic(ctx, metadata.SchemasTopic)
	grown, _ := adm.CreatePartitions(ctx, 1, metadata.SchemasTopic)
	for what, err := range map[string]error{
		"write": write(42), "deletion": deleted, "more partitions": grown.Error(), "omitted key": alter(metadata.SchemasKey, nil),
		"retention": alter("cleanup.policy", new("compact,delete")), "omitted policy": alter("cleanup.policy", nil),
	} {
		if err == nil {
			t.Errorf("%s is accepted", what)
		}
	}
	if err := errors.Join(alter(metadata.SchemasKey, new("false")), write(50), alter(metadata.SchemasKey, new("true"))); err != nil {
		t.Fatal(err)
	}
	r.want("POST", "/subjects/s/versions", numbered(51), `{"id":51}`)
}

func TestSchemasRights(t *testing.T) {
	t.Parallel()
	n := startSecured(t, withRegistry)
	as := func(name, password string) registryClient {
		r := registryOf(t, n.testNode)
		r.header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(name+":"+password)))
		return r
	}
	admin, reader := as("admin", "of admin"), as("reader", "of reader")
	admin.register("secret-value", 1)
	admin.register("secret-value", 2)
	admin.register("payroll-value", 2)
	registryOf(t, n.testNode).want("GET", "/schemas/ids/2", "", "40101")
	as("admin", "wrong").want("GET", "/schemas/ids/2", "", "40101")
	reader.wantID(2, 2)
	reader.want("GET", "/subjects", "", `["payroll-value"]`)
	reader.want("GET", "/schemas/ids/2/subjects", "", `["payroll-value"]`)
	admin.want("PUT", "/config/payroll-key", `{"alias":"secret-value"}`, "alias")
	for _, request := range [][3]string{
		{"GET", "/schemas/ids/1"}, {"GET", "/subjects/secret-value/versions/1"}, {"GET", "/subjects/payroll-key/versions"},
		{"POST", "/subjects/payroll-value/versions", numbered(3)}, {"DELETE", "/subjects/payroll-value"},
		{"PUT", "/config/payroll-value", "{}"}, {"PUT", "/mode", `{"mode":"READONLY"}`},
		{"POST", "/compatibility/subjects/payroll-value/versions", `{"schema":"R","references":[{"name":"R","subject":"secret-value","version":1}]}`},
	} {
		reader.want(request[0], request[1], request[2], "40301")
	}
	for _, want := range []string{"register version 1 of subject payroll-value with the ID 2", `"right":"WRITE"`, "failed_login"} {
		testkit.Eventually(t, "the audit log has "+want, func() bool {
			text, _ := os.ReadFile(n.auditFile)
			return slices.ContainsFunc(strings.Split(string(text), "\n"), func(line string) bool {
				return strings.Contains(line, want) && strings.Contains(line, "SchemaRegistry")
			})
		})
	}
}

// savedSchemas waits until the bucket has a copy with a text.
func savedSchemas(t *testing.T, n *testNode, text string) {
	testkit.Eventually(t, "the bucket has "+text, func() bool {
		archive := n.backups.Schemas()
		name, _ := archive.Newest(t.Context())
		records, _ := archive.Load(t.Context(), name)
		return slices.ContainsFunc(records, func(r coordinator.Record) bool { return strings.Contains(string(r.Value), text) })
	})
}

// A second region has the schemas, and after its promotion gives no ID that the first one gives.
func TestSchemasPromotion(t *testing.T) {
	t.Parallel()
	regions := newRegions(t, withRegistry)
	a, b := registryOf(t, regions.a), registryOf(t, regions.b)
	a.register("kept", 1)
	a.register("gone", 2)
	regions.follow()
	has := func(want string) {
		testkit.Eventually(t, "the standby has "+want, func() bool {
			_, got := b.send("GET", "/subjects?deleted=true", "")
			return got == want
		})
	}
	has(`["gone","kept"]`)
	a.purge("gone")
	has(`["kept"]`)
	b.want("POST", "/subjects/kept/versions", numbered(1), `{"id":1}`)
	b.want("POST", "/subjects/kept/versions", numbered(3), "chronik region promote")
	regions.promote()
	if late, first := a.register("kept", 4), b.register("kept", 5); late != 3 || first < 1_000_003 {
		t.Errorf("the old cluster gave the ID %d, the new one %d", late, first)
	}
	b.wantID(1, 1)
	savedSchemas(t, regions.b, "f5_")
}

// Each restore brings the schemas back, and skips the IDs that the bucket may lack.
func TestSchemasRestore(t *testing.T) {
	t.Parallel()
	set := []string{withRegistry, "bucket=file://" + t.TempDir(), "backup.interval.ms=1000"}
	directory, ids := "", []int{}
	for round := range 3 {
		n := startNode(t, load(t, t.TempDir(), set...), vfs.OS{})
		stop := sync.OnceFunc(func() { n.stop(t) })
		defer stop()
		if round == 0 {
			directory = n.Image().ClusterID()
		} else if err := alterCluster(t.Context(), kadm.NewClient(closing(t, n)), metadata.BucketDirectoryKey, directory); err != nil {
			t.Fatal(err)
		}
		r := registryOf(t, n)
		for meaning, id := range ids {
			r.wantID(id, meaning)
		}
		if ids = append(ids, r.register("s", round)); ids[round] != round*1_000_001+1 {
			t.Fatalf("IDs %v", ids)
		}
		savedSchemas(t, n, fmt.Sprintf("f%d_", round))
		testkit.Eventually(t, "a backup", func() bool { return n.backups.Saved() > 0 })
		stop()
	}
}
