//go:build integration && linux

package kubernetes

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/clock"
	"chronik/internal/cli/connect"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/testkit"
)

const (
	outside     = "kafka.example.com" // the host of the node ports
	statefulSet = "/apis/apps/v1/namespaces/" + namespace + "/statefulsets/chronik"
)

// lifeValues has long leases, so that only stops change the in-sync sets, also on a busy machine.
const lifeValues = `
tls: {secret: certificates}
auth: {secret: admin}
external: {type: NodePort, host: ` + outside + `}
config: {broker.lease.ms: 60000, replica.lag.time.max.ms: 120000, rebalance.delay.ms: 1000, disk.free.min.bytes: 0}
apply:
  topics:
    early: {partitions: 1, replicas: 1, config: {min.insync.replicas: 2}}
`

// release is the installed chart, with clients outside of the cluster.
type release struct {
	*kubelet
	password string
	admin    *kadm.Client
	http     *http.Client
}

// TestPodsUnderLoad runs a release with TLS and logins from its install with one pod to four pods
// and back to three, with a rolling upgrade and evictions under load.
func TestPodsUnderLoad(t *testing.T) {
	if !*long {
		t.Skip("make soak SUITE=pods")
	}
	r := install(t)
	ctx := testkit.Context(t, 15*time.Minute)
	early := r.kafka(kgo.DefaultProduceTopic("early"))
	testkit.Eventually(t, "the topic of the apply file", func() bool {
		topics, _ := r.admin.ListTopics(ctx)
		return topics.Has("early")
	})
	must(t, early.ProduceSync(ctx, kgo.StringRecord("0")).FirstErr())
	first, cluster := r.uids(), r.view().ClusterID

	t.Log("grow to three")
	r.upgrade(3)
	r.until("three voters", func(v *api.ClusterView) bool { return len(v.Voters) == 3 })
	if r.uids()[0] != first[0] {
		t.Error("the growth has restarted the first pod")
	}
	_, err := r.admin.CreateTopic(ctx, 6, 3, map[string]*string{"leader.replication.throttled.replicas": new("*")}, "load")
	must(t, err)
	r.until("all in sync", func(v *api.ClusterView) bool { return v.Partitions >= 7 && v.UnderReplicated == 0 })
	stopLoad, stopWatch := r.load(), testkit.Run(t, r.watchMinimum)

	t.Log("roll")
	before := r.uids()
	r.upgrade(3, `--set=config.num\.partitions=2`)
	if slices.ContainsFunc(r.uids(), func(uid string) bool { return slices.Contains(before, uid) }) {
		t.Error("the upgrade has not replaced all pods")
	}

	t.Log("evict")
	r.evictTwo(ctx)

	t.Log("grow to four")
	r.upgrade(4)
	r.until("replicas on the new node", func(v *api.ClusterView) bool { return v.Broker(3) != nil && v.Broker(3).InSync > 0 })
	for i, b := range r.view().Brokers {
		if int(b.ID) != i || b.Rack != fmt.Sprint("zone-", i%zones) {
			t.Errorf("pod %d is node %d in rack %q", i, b.ID, b.Rack)
		}
	}

	t.Log("shrink")
	r.shrink(ctx)
	stopWatch()
	r.check(ctx, "load", stopLoad())
	r.check(ctx, "early", 1)
	if now := r.view().ClusterID; now != cluster {
		t.Errorf("the cluster was %s, and is %s", cluster, now)
	}
}

// TestPodsWithDefaults: three empty pods form a cluster with the default values, and find each
// other again after all have got new addresses.
func TestPodsWithDefaults(t *testing.T) {
	if !*long {
		t.Skip("make soak SUITE=pods")
	}
	c := startAPIServer(t)
	c.startControllers()
	r := &release{kubelet: startKubelet(c)}
	must(t, c.helm("install", "chronik", chart))
	r.rolledOut(3)
	ctx := testkit.Context(t, 5*time.Minute)
	client, err := kgo.NewClient(append(connect.QuickFailover(), kgo.SeedBrokers("chronik"+domain+":9092"), kgo.Dialer(r.dial), kgo.AllowAutoTopicCreation())...)
	must(t, err)
	defer client.Close()
	must(t, client.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr())
	old := r.uids()
	_, err = c.call("DELETE", core+"pods", nil)
	must(t, err)
	testkit.Eventually(t, "new pods", func() bool {
		return !slices.ContainsFunc(r.uids(), func(uid string) bool { return slices.Contains(old, uid) })
	})
	r.rolledOut(3)
	record, err := client.ProduceSync(ctx, &kgo.Record{Topic: "t"}).First()
	if must(t, err); record.Offset != 1 {
		t.Errorf("the second record has offset %d", record.Offset)
	}
	testkit.Eventually(t, "the status in a pod", func() bool { return r.command(ctx, "chronik-0", "cluster", "status", "--check").Run() == nil })
}

func install(t *testing.T) *release {
	c := startAPIServer(t)
	c.startControllers()
	r := &release{kubelet: startKubelet(c), password: rand.Text()}
	hosts := []string{outside, "chronik" + domain}
	for id := range 4 {
		hosts = append(hosts, fmt.Sprintf("chronik-%d.chronik-nodes%s", id, domain))
	}
	pair := c.issue(hosts...)
	c.create(core+"secrets", object{"metadata": object{"name": "certificates"}, "data": object{"tls.crt": pair.Cert, "tls.key": pair.Key, "ca.crt": c.authority.Cert}})
	c.create(core+"secrets", object{"metadata": object{"name": "admin"}, "data": object{"password": []byte(r.password + "\n")}})
	values := filepath.Join(c.dir, "values.yaml")
	must(t, os.WriteFile(values, []byte(lifeValues), 0o600))
	must(t, c.helm("install", "chronik", chart, "--values", values, "--set=replicas=1"))
	r.rolledOut(1)
	r.admin = kadm.NewClient(r.kafka())
	r.http = &http.Client{Transport: &http.Transport{TLSClientConfig: c.trust.Clone(), DialContext: r.dial}, Timeout: 10 * time.Second}
	return r
}

func (r *release) kafka(opts ...kgo.Opt) *kgo.Client {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !strings.HasPrefix(addr, outside+":") {
			r.t.Errorf("a client outside was sent to %s", addr)
		}
		conn, err := r.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, &tls.Config{RootCAs: r.trust.RootCAs, ServerName: outside}), nil
	}
	client, err := kgo.NewClient(slices.Concat(connect.QuickFailover(), opts, []kgo.Opt{
		kgo.SeedBrokers(outside + ":30090"), kgo.Dialer(dial), kgo.AlwaysRetryEOF(), kgo.SASL(scram.Auth{User: "admin", Pass: r.password}.AsSha256Mechanism()),
	})...)
	must(r.t, err)
	r.t.Cleanup(client.Close)
	return client
}

func (r *release) tryUpgrade(replicas int, args ...string) error {
	return r.helm(append([]string{"upgrade", "chronik", chart, "--reuse-values", fmt.Sprint("--set=replicas=", replicas)}, args...)...)
}

func (r *release) upgrade(replicas int, args ...string) {
	r.t.Helper()
	must(r.t, r.tryUpgrade(replicas, args...))
	r.rolledOut(replicas)
}

func (r *release) rolledOut(replicas int) {
	r.t.Helper()
	testkit.Eventually(r.t, fmt.Sprint(replicas, " current and ready pods"), func() bool {
		s := r.get(statefulSet)
		return r.t.Failed() || s.number("status.observedGeneration") == s.number("metadata.generation") && s.number("status.replicas") == replicas &&
			s.number("status.readyReplicas") == replicas && s.number("status.updatedReplicas") == replicas
	})
	if r.t.Failed() {
		r.t.FailNow()
	}
}

// uids returns the UIDs of the nodes' pods, by ordinal.
func (r *release) uids() (all []string) {
	for _, p := range r.get(core + "pods?labelSelector=app.kubernetes.io/component=node").list("items") {
		all = append(all, p.text("metadata.uid"))
	}
	return all
}

// view returns the cluster as a ready pod sees it.
func (r *release) view() (v *api.ClusterView) {
	r.until("a response", func(got *api.ClusterView) bool { v = got; return true })
	return v
}

func (r *release) until(what string, condition func(*api.ClusterView) bool) {
	r.t.Helper()
	testkit.Eventually(r.t, what, func() bool {
		req, _ := http.NewRequest("GET", "https://chronik"+domain+":6092/v1/cluster", nil)
		req.SetBasicAuth("admin", r.password)
		resp, err := r.http.Do(req)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		var v api.ClusterView
		return resp.StatusCode == http.StatusOK && json.NewDecoder(resp.Body).Decode(&v) == nil && condition(&v)
	})
}

// watchMinimum polls the in-sync sets of the topic load. A stopped node is away for many polls.
func (r *release) watchMinimum(ctx context.Context) {
	seen := 0
	for clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) {
		topics, _ := r.admin.ListTopics(ctx, "load")
		for _, p := range topics["load"].Partitions {
			if seen++; len(p.ISR) < 2 || p.Leader < 0 {
				r.t.Errorf("load/%d has the leader %d and the in-sync set %v", p.Partition, p.Leader, p.ISR)
				return
			}
		}
	}
	if seen == 0 {
		r.t.Error("no in-sync set was seen")
	}
}

// load writes numbered records until stop is called, which returns their number. All must be
// acknowledged.
func (r *release) load() (stop func() int) {
	client := r.kafka(kgo.DefaultProduceTopic("load"), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	sent, failed, padding := 0, new(atomic.Int64), make([]byte, 4<<10)
	end := testkit.Run(r.t, func(ctx context.Context) {
		for ; clock.Sleep(ctx, clock.System{}, 10*time.Millisecond); sent++ {
			client.Produce(context.Background(), &kgo.Record{Key: padding, Value: []byte(strconv.Itoa(sent))}, func(_ *kgo.Record, err error) {
				if err != nil {
					failed.Add(1)
				}
			})
		}
	})
	return func() int {
		end()
		if must(r.t, client.Flush(testkit.Context(r.t, time.Minute))); failed.Load() > 0 {
			r.t.Errorf("%d of %d records were not acknowledged", failed.Load(), sent)
		}
		return sent
	}
}

// check reads a topic, which must have each of the numbers below count once, in order.
func (r *release) check(ctx context.Context, topic string, count int) {
	client := r.kafka(kgo.ConsumeTopics(topic))
	seen, next := map[int]bool{}, map[int32]int{}
	for len(seen) < count && ctx.Err() == nil {
		for _, record := range client.PollFetches(ctx).Records() {
			n, _ := strconv.Atoi(string(record.Value))
			if seen[n] || n < next[record.Partition] {
				r.t.Fatalf("%s: record %d is repeated or out of order", topic, n)
			}
			seen[n], next[record.Partition] = true, n+1
		}
	}
	if r.t.Logf("%s: read %d of %d records", topic, len(seen), count); len(seen) != count {
		r.t.Fail()
	}
}

func (r *release) configure(ctx context.Context, key, value string, nodes ...int32) {
	r.t.Helper()
	results, err := r.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}, nodes...)
	must(r.t, err)
	for _, result := range results {
		must(r.t, result.Err)
	}
}

// evictTwo evicts two pods in a row. The second eviction is refused while the first pod serves
// again, but is kept from catching up.
func (r *release) evictTwo(ctx context.Context) {
	evict := func(name string) error {
		_, err := r.call("POST", core+"pods/"+name+"/eviction", object{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": object{"name": name}})
		return err
	}
	replaced := func(id int, old string) {
		testkit.Eventually(r.t, "a new pod", func() bool { now := r.uids(); return len(now) == 3 && now[id] != old })
	}
	old := r.uids()
	r.configure(ctx, "leader.replication.throttled.rate", "1", 0, 1)
	epoch := r.view().Broker(2).Epoch
	testkit.Eventually(r.t, "the first eviction", func() bool { return evict("chronik-2") == nil })
	replaced(2, old[2])
	r.until("node 2 serves", func(v *api.ClusterView) bool { return v.Broker(2).Epoch > epoch && v.Broker(2).State == api.StateLive })
	for range 20 {
		if err := evict("chronik-1"); err == nil || !strings.Contains(err.Error(), "disruption budget") {
			r.t.Fatalf("the second eviction, while node 2 is behind: %v", err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	r.configure(ctx, "leader.replication.throttled.rate", "1000000000", 0, 1)
	testkit.Eventually(r.t, "the second eviction", func() bool { return evict("chronik-1") == nil })
	replaced(1, old[1])
	r.rolledOut(3)
}

// shrink goes from four pods to three, which works only once the last node is drained.
func (r *release) shrink(ctx context.Context) {
	for what, err := range map[string]error{"upgrade": r.tryUpgrade(3), "rollback": r.helm("rollback", "chronik", "3")} {
		if err == nil || r.get(statefulSet).number("spec.replicas") != 4 {
			r.t.Fatalf("the %s removes a pod with replicas: %v", what, err)
		}
	}
	refusals := 0
	r.mu.Lock()
	for _, log := range r.logs {
		refusals += strings.Count(log, "must not shrink to 3 nodes: node 3 has")
	}
	r.mu.Unlock()
	if refusals != 2 {
		r.t.Fatalf("the hooks have given the reason %d times", refusals)
	}
	must(r.t, r.helm("rollback", "chronik", "4")) // Helm leaves a refused rollback pending
	file, err := os.Create(filepath.Join(r.dir, "remove.log"))
	must(r.t, err)
	defer file.Close()
	output := func() string { text, _ := os.ReadFile(file.Name()); return string(text) }
	remove := r.command(ctx, "chronik-0", "cluster", "remove", "3", "--wait",
		"--tls-ca", "/etc/chronik/tls/ca.crt", "--user", "admin", "--password-file", "/etc/chronik/auth/password")
	remove.Stdout, remove.Stderr = file, file
	must(r.t, remove.Start())
	removed := make(chan error, 1)
	go func() { removed <- remove.Wait() }()
	testkit.Eventually(r.t, "node 3 is drained", func() bool { return len(removed) > 0 || strings.Contains(output(), "stop node 3 now") })
	if len(removed) == 0 {
		r.upgrade(3)
	}
	if err := <-removed; err != nil || r.get(statefulSet).number("spec.replicas") != 3 {
		r.t.Fatalf("cluster remove: %v\n%s", err, output())
	}
	r.get(core + "persistentvolumeclaims/data-chronik-3")
}
