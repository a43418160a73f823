package kafkaapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
	"chronik/internal/node/auth"
	"chronik/internal/testing/rights"
	"chronik/internal/testing/testkit"
)

// guarded is a cluster with access control, groups and transactions.
type guarded struct {
	*dataCluster
	topic *metadata.Topic // "secret"
	asked map[int16]map[Ask]bool
	key   int16 // of the request that runs

	created int // topics created by special
}

func newGuarded(t *testing.T, rules ...acl.Rule) *guarded {
	t.Helper()
	g := &guarded{dataCluster: newData(t, "group.initial.rebalance.delay.ms=1", "offsets.topic.num.partitions=1"), asked: map[int16]map[Ask]bool{}}
	g.coordinate()
	g.Markers = &txn.Writer{Store: g.Store, Replicas: g.Replicas, Clock: g.Clock, Offsets: g.Groups.EndTransaction}
	g.Authorizer = &acl.Authorizer{SuperUsers: map[string]bool{"User:root": true}}
	g.cluster.asked = func(a Ask) {
		if g.asked[g.key] == nil {
			g.asked[g.key] = map[Ask]bool{}
		}
		g.asked[g.key][a] = true
	}
	g.as("root")
	g.topic = g.create("secret", 1)
	g.create("se.cret", 1)
	g.findGroup("secret")
	find := request(10, "secret", kafka.TopicID{}).(*kmsg.FindCoordinatorRequest)
	find.CoordinatorType = transactionCoordinator
	if resp := call[*kmsg.FindCoordinatorResponse](g.cluster, 4, find); resp.Coordinators[0].ErrorCode != 0 {
		t.Fatalf("transaction coordinator: %s", codeName(resp.Coordinators[0].ErrorCode))
	}
	g.member("secret", 3)
	g.heartbeat848(0, consumerHeartbeat("consumers", "", 0, "secret"), nil)
	g.wantCode("join a share group", g.joinShareGroup("workers", "m", "secret"), nil)
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = kmsg.StringPtr("secret"), 60_000
	producer := call[*kmsg.InitProducerIDResponse](g.cluster, 2, init)
	add := request(24, "secret", kafka.TopicID{}).(*kmsg.AddPartitionsToTxnRequest)
	add.ProducerID, add.ProducerEpoch = producer.ProducerID, producer.ProducerEpoch
	if resp := call[*kmsg.AddPartitionsToTxnResponse](g.cluster, 3, add); resp.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("add partition: %s", codeName(resp.Topics[0].Partitions[0].ErrorCode))
	}
	if err := g.Store.ChangeACLs(t.Context(), metadata.ChangeACLs{Add: rules}); err != nil {
		t.Fatal(err)
	}
	return g
}

// as sets the client's user.
func (g *guarded) as(user string) { g.conn.Principal = "User:" + user }

// send runs a request and returns its response, decoded, as JSON.
func (g *guarded) send(version int16, req kmsg.Request) string {
	g.t.Helper()
	req.SetVersion(version)
	decoded := kmsg.RequestForKey(req.Key())
	decoded.SetVersion(version)
	if err := decoded.ReadFrom(req.AppendTo(nil)); err != nil {
		g.t.Fatalf("%T v%d: decode: %v", req, version, err)
	}
	g.key = req.Key()
	resp := g.Dispatch(g.t.Context(), &Request{Key: g.key, Version: version, ClientID: "test", Conn: g.conn, Body: decoded})(g.t.Context())
	back := decoded.ResponseKind()
	back.SetVersion(version)
	var encoded []byte
	switch {
	case resp.Payload != nil:
		defer resp.Payload.Release()
		encoded = body(g.t, resp.Payload)
	case resp.Message != nil:
		resp.Message.SetVersion(version)
		encoded = resp.Message.AppendTo(nil)
	default:
		return "no response"
	}
	if err := back.ReadFrom(encoded); err != nil {
		g.t.Fatalf("%T v%d: decode: %v", back, version, err)
	}
	text, err := json.Marshal(back)
	if err != nil {
		g.t.Fatal(err)
	}
	return string(text)
}

// request returns a request of an API in which every text is name, every topic ID is id, and every
// list has one element. With an ID, names of topics are null.
func request(key int16, name string, id kafka.TopicID) kmsg.Request {
	return requestOf(key, name, name, id)
}

// requestOf is request with a name for topics and one for everything else.
func requestOf(key int16, topic, other string, id kafka.TopicID) kmsg.Request {
	if key == 71 || key == 72 { // their ID names a client, and a zero ID gets a random one
		id = kafka.TopicID{1}
	}
	return testkit.FullRequest(key, topic, other, id)
}

// codes returns the names of all error codes in a response.
func codes(response string) string {
	names := map[string]bool{}
	for part := range strings.SplitSeq(response, `"ErrorCode":`) {
		var code int16
		if _, err := fmt.Sscanf(part, "%d", &code); err == nil && code != 0 {
			names[codeName(code)] = true
		}
	}
	if len(names) == 0 {
		return "no error"
	}
	return strings.Join(slices.Sorted(maps.Keys(names)), ", ")
}

// allowed returns a rule that allows a user everything on a resource.
func allowed(user string, resource acl.Resource, name string) acl.Rule {
	return acl.Rule{Resource: resource, Pattern: acl.Literal, Name: name, Principal: "User:" + user, Host: acl.Any, Operation: acl.All, Permission: acl.Allow}
}

// TestWithoutRights sends every API key in every version as a user without rights (eve), and as one
// with all rights to a group and a transactional ID but none to topics (bob). testdata/refusals has
// the error codes. The answer must be the same whether or not the named topic exists, for eve also
// the group or transactional ID, and must name nothing that the request did not.
func TestWithoutRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("bob", acl.Group, "team"), allowed("bob", acl.TransactionalID, "team"))
		before := g.Store.Image().Offset()
		datadriven.RunTest(t, "testdata/refusals", func(t *testing.T, d *datadriven.TestData) string {
			g.as(d.Cmd)
			var out strings.Builder
			for _, k := range Table() {
				last, from := "", int16(0)
				flush := func(to int16) {
					if last != "" {
						fmt.Fprintf(&out, "%d %s v%d-%d: %s\n", k.Key, k.Name(), from, to, last)
					}
				}
				for v := max(k.MinVersion, map[int16]int16{0: 3}[k.Key]); v <= k.MaxVersion; v++ {
					if got := g.refusal(t, k.Key, v); got != last {
						flush(v - 1)
						last, from = got, v
					}
				}
				flush(k.MaxVersion)
			}
			return out.String()
		})
		if after := g.Store.Image().Offset(); after != before {
			t.Errorf("a user without permissions changed the metadata: offset %d became %d", before, after)
		}
	})
}

// refusal returns the error codes of requests by name and, if the version has IDs, by ID.
func (g *guarded) refusal(t *testing.T, key, version int16) string {
	other := map[string][2]string{"User:eve": {"secret", "absent"}, "User:bob": {"team", "team"}}[g.conn.Principal]
	existing := g.send(version, requestOf(key, "secret", other[0], kafka.TopicID{}))
	absent := g.send(version, requestOf(key, "absent", other[1], kafka.TopicID{}))
	if strings.ReplaceAll(existing, "secret", "absent") != absent {
		t.Errorf("key %d v%d shows whether a name exists:\n%s\n%s", key, version, existing, absent)
	}
	result := codes(existing)
	byID := requestOf(key, "", other[0], g.topic.ID)
	byID.SetVersion(version)
	if bytes.Contains(byID.AppendTo(nil), g.topic.ID[:]) {
		answer := g.send(version, byID)
		if other[0] != "secret" && strings.Contains(answer, "secret") {
			t.Errorf("key %d v%d returns the name of a topic for its ID: %s", key, version, answer)
		}
		result += "; by ID " + codes(answer)
	}
	all := kmsg.RequestForKey(key)
	reflect.ValueOf(all).MethodByName("Default").Call(nil)
	if answer := g.send(version, all); strings.Contains(answer, "secret") {
		t.Errorf("key %d v%d lists what the client may not see: %s", key, version, answer)
	}
	return result
}

// TestAsks compares the table of rights with the questions that the handlers ask for a user who may
// do everything but operations on the cluster.
func TestAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("alice", acl.Topic, acl.Any), allowed("alice", acl.Group, acl.Any), allowed("alice", acl.TransactionalID, acl.Any))
		g.conn.Login, g.Static.Delegation.Secret = new(auth.Session), "secret"
		if err := g.Store.ChangeTokens(t.Context(), metadata.ChangeTokens{Copy: []metadata.Token{{ID: "id", Owner: "root"}}}); err != nil {
			t.Fatal(err)
		}
		clear(g.asked)
		keys := slices.Clone(Table())
		slices.SortStableFunc(keys, func(a, b Key) int { // first those that describe what the others delete
			return cmp.Compare(slices.Index([]int16{65, 69}, b.Key), slices.Index([]int16{65, 69}, a.Key))
		})
		for _, user := range []string{"eve", "alice"} {
			g.as(user)
			for _, k := range keys {
				for v := max(k.MinVersion, map[int16]int16{0: 3}[k.Key]); v <= k.MaxVersion; v++ {
					for _, req := range append(g.special(k.Key), request(k.Key, "secret", kafka.TopicID{})) {
						g.send(v, req)
					}
				}
			}
		}
		for _, k := range keys {
			got := slices.Collect(maps.Keys(g.asked[k.Key]))
			for _, a := range got {
				if !slices.Contains(rights.Of(k.Key), rights.Right(a)) {
					t.Errorf("%s asks for %s on a %s, which its row in package rights lacks",
						k.Name(), a.Operation, a.Resource)
				}
			}
			for _, a := range rights.Of(k.Key) {
				if !slices.Contains(got, Ask(a)) {
					t.Errorf("%s never asks for %s on a %s", k.Name(), a.Operation, a.Resource)
				}
			}
		}
	})
}

// special returns requests that lead to questions beyond those of the usual one.
func (g *guarded) special(key int16) []kmsg.Request {
	usual := func() kmsg.Request { return request(key, "secret", kafka.TopicID{}) }
	switch key {
	case 0:
		req := usual().(*kmsg.ProduceRequest)
		req.TransactionID = kmsg.StringPtr("secret")
		req.Topics[0].Partitions[0].Records = batchOf(func(b *record.Builder) { b.Transactional, b.ProducerID = true, 1 }, "x")
		return []kmsg.Request{req}
	case 3:
		req := request(key, "missing", kafka.TopicID{}).(*kmsg.MetadataRequest)
		req.AllowAutoTopicCreation = true
		return []kmsg.Request{req}
	case 10:
		req := usual().(*kmsg.FindCoordinatorRequest)
		req.CoordinatorType = transactionCoordinator
		return []kmsg.Request{req}
	case 19:
		g.created++
		fresh, collides := kmsg.NewPtrCreateTopicsRequest(), kmsg.NewPtrCreateTopicsRequest()
		fresh.Topics = append(fresh.Topics, creation(fmt.Sprint("fresh", g.created), 1, 1))
		collides.Topics = append(collides.Topics, creation("se_cret", 1, 1))
		fork := kmsg.NewPtrCreateTopicsRequest()
		fork.Topics = append(fork.Topics, creation("fork", -1, -1))
		fork.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: ForkOfKey, Value: kmsg.StringPtr("missing")}}
		return []kmsg.Request{fresh, collides, fork}
	case 22:
		return []kmsg.Request{kmsg.NewPtrInitProducerIDRequest()}
	case 32:
		group, broker := usual().(*kmsg.DescribeConfigsRequest), usual().(*kmsg.DescribeConfigsRequest)
		group.Resources[0].ResourceType, broker.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeBroker
		roles := kmsg.NewPtrDescribeConfigsRequest()
		roles.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: RoleResource}}
		return []kmsg.Request{group, broker, roles}
	case 33:
		group, broker, super := usual().(*kmsg.AlterConfigsRequest), usual().(*kmsg.AlterConfigsRequest), kmsg.NewPtrAlterConfigsRequest()
		group.Resources[0].ResourceType, broker.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeBroker
		super.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: brokerResource, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: metadata.SuperUsersKey}}}}
		group.Resources[0].Configs = []kmsg.AlterConfigsRequestResourceConfig{{Name: config.DeadLetterTopicKey, Value: kmsg.StringPtr("dlq.a")}}
		return []kmsg.Request{group, broker, super}
	case 41:
		return []kmsg.Request{kmsg.NewPtrDescribeDelegationTokenRequest()}
	case 44:
		group, broker, super := usual().(*kmsg.IncrementalAlterConfigsRequest), usual().(*kmsg.IncrementalAlterConfigsRequest), kmsg.NewPtrIncrementalAlterConfigsRequest()
		group.Resources[0].ResourceType, broker.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeBroker
		super.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: brokerResource,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: metadata.SuperUsersKey}}}}
		return []kmsg.Request{group, broker, super, keyChange(kmsg.ConfigResourceTypeGroupConfig, "secret", config.DeadLetterTopicKey, "dlq.a")}
	case 88:
		return []kmsg.Request{streamsJoin("streams", "se.cret", kmsg.TopicInfo{Topic: "changelog"})}
	case 89:
		return []kmsg.Request{request(key, "streams", kafka.TopicID{})}
	case 78, 79:
		topic := g.Store.Image().Topic("se.cret").ID
		return []kmsg.Request{openShareSession(topic), closeShareSession(topic)}
	case 77:
		return []kmsg.Request{request(key, "workers", kafka.TopicID{})}
	case 69:
		return []kmsg.Request{request(key, "consumers", kafka.TopicID{})}
	}
	return nil
}
