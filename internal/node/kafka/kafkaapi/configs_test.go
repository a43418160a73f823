package kafkaapi

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

const (
	topicResource  = kmsg.ConfigResourceTypeTopic
	brokerResource = kmsg.ConfigResourceTypeBroker
)

func (c *cluster) describe(v int16, kind kmsg.ConfigResourceType, name string, keys ...string) kmsg.DescribeConfigsResponseResource {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms, req.IncludeDocumentation = true, true
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName, r.ConfigNames = kind, name, keys
	req.Resources = append(req.Resources, r)
	return call[*kmsg.DescribeConfigsResponse](c, v, req).Resources[0]
}

func (c *cluster) entry(v int16, kind kmsg.ConfigResourceType, name, key string) kmsg.DescribeConfigsResponseResourceConfig {
	c.t.Helper()
	r := c.describe(v, kind, name, key)
	if r.ErrorCode != 0 || len(r.Configs) != 1 {
		c.t.Fatalf("describe %s of %q: %s %s, %d entries", key, name, codeName(r.ErrorCode), deref(r.ErrorMessage), len(r.Configs))
	}
	return r.Configs[0]
}

// alter sends IncrementalAlterConfigs with operations such as "key=value" (set), "+key=value"
// (append), "-key=value" (subtract), "!key" (delete).
func (c *cluster) alter(v int16, validateOnly bool, kind kmsg.ConfigResourceType, name string, operations ...string) (int16, string) {
	c.t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kind, name
	for _, o := range operations {
		rc := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		key, value, ok := strings.Cut(o, "=")
		if ok {
			rc.Value = &value
		}
		switch key[0] {
		case '+':
			rc.Op = kmsg.IncrementalAlterConfigOpAppend
		case '-':
			rc.Op = kmsg.IncrementalAlterConfigOpSubtract
		case '!':
			rc.Op = kmsg.IncrementalAlterConfigOpDelete
		case '?':
			rc.Op = 9
		}
		rc.Name = strings.TrimLeft(key, "+-!?")
		r.Configs = append(r.Configs, rc)
	}
	req.Resources = append(req.Resources, r)
	got := call[*kmsg.IncrementalAlterConfigsResponse](c, v, req).Resources[0]
	if got.ResourceName != name || got.ResourceType != kind {
		c.t.Errorf("response for %v %q: %+v", kind, name, got)
	}
	return got.ErrorCode, deref(got.ErrorMessage)
}

// visible returns the number of keys that are described while none is set.
func visible(keys []config.Key) int {
	n := 0
	for i := range keys {
		if !keys[i].Hidden {
			n++
		}
	}
	return n
}

func TestDescribeTopicConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "log.retention.hours=2", "log.segment.bytes=2097152")
		c.create("t", 1, "segment.ms", "77")
		every(c, 32, func(v int16) {
			r := c.describe(v, topicResource, "t")
			if len(r.Configs) != visible(config.TopicKeys()) {
				t.Fatalf("v%d: %d entries", v, len(r.Configs))
			}
			for _, e := range r.Configs {
				if e.IsSensitive || e.Value == nil || v >= 3 && (deref(e.Documentation) == "" || e.ConfigType == 0) {
					t.Errorf("v%d: %+v", v, e)
				}
			}
		})
		for _, tc := range []struct {
			key, value string
			source     kmsg.ConfigSource
			synonyms   string
		}{
			{"segment.ms", "77", kmsg.ConfigSourceDynamicTopicConfig, "segment.ms=77@1 log.roll.hours=168@5"},
			{"retention.ms", "7200000", kmsg.ConfigSourceStaticBrokerConfig, "log.retention.hours=2@4 log.retention.hours=168@5"},
			{"segment.bytes", "2097152", kmsg.ConfigSourceStaticBrokerConfig, "log.segment.bytes=2097152@4 log.segment.bytes=1073741824@5"},
			{"cleanup.policy", "delete", kmsg.ConfigSourceDefaultConfig, "log.cleanup.policy=delete@5"},
		} {
			e := c.entry(4, topicResource, "t", tc.key)
			var synonyms []string
			for _, s := range e.ConfigSynonyms {
				synonyms = append(synonyms, s.Name+"="+*s.Value+"@"+string(rune('0'+s.Source)))
			}
			if deref(e.Value) != tc.value || e.Source != tc.source || strings.Join(synonyms, " ") != tc.synonyms {
				t.Errorf("%s: %s from %d, synonyms %v", tc.key, deref(e.Value), e.Source, synonyms)
			}
		}
		c.wantCode("unknown topic", c.describe(4, topicResource, "none").ErrorCode, kafka.ErrUnknownTopicOrPartition)
		c.wantCode("invalid topic", c.describe(4, topicResource, "no good").ErrorCode, kafka.ErrInvalidTopic)
		c.wantCode("unknown type", c.describe(4, 77, "t").ErrorCode, kafka.ErrInvalidRequest)
		c.wantCode("loggers", c.describe(4, kmsg.ConfigResourceTypeBrokerLogger, "1").ErrorCode, kafka.ErrInvalidRequest)
	})
}

func TestDescribeBrokerConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "num.partitions=3")
		every(c, 32, func(v int16) {
			r := c.describe(v, brokerResource, "1")
			if len(r.Configs) != visible(config.BrokerKeys())+1 { // with inter.broker.protocol.version
				t.Fatalf("v%d: %d entries", v, len(r.Configs))
			}
		})
		if e := c.entry(4, brokerResource, "1", "num.partitions"); deref(e.Value) != "3" || e.Source != kmsg.ConfigSourceStaticBrokerConfig || !e.ReadOnly {
			t.Errorf("num.partitions: %+v", e)
		}
		if e := c.entry(4, brokerResource, "1", "log.retention.ms"); e.Value != nil || e.ReadOnly || e.Source != kmsg.ConfigSourceDefaultConfig || len(e.ConfigSynonyms) != 0 {
			t.Errorf("log.retention.ms: %+v", e)
		}
		if r := c.describe(4, brokerResource, ""); r.ErrorCode != 0 || len(r.Configs) != 0 {
			t.Errorf("defaults of all brokers: %+v", r)
		}
		c.wantCode("other broker", c.describe(4, brokerResource, "2").ErrorCode, kafka.ErrInvalidRequest)
		c.wantCode("no number", c.describe(4, brokerResource, "x").ErrorCode, kafka.ErrInvalidRequest)
	})
}

func TestIncrementalAlterTopicConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		topic := func() map[string]string { return c.Store.Image().Topic("t").Config }
		c.create("t", 1, "segment.ms", "5")
		every(c, 44, func(v int16) {
			for _, tc := range []struct {
				operations []string
				want       *kafka.Error
				text       string
			}{
				{[]string{"retention.ms=1", "retention.ms=2"}, kafka.ErrInvalidRequest, "duplicate key"},
				{[]string{"retention.ms"}, kafka.ErrInvalidRequest, "no value"},
				{[]string{"?retention.ms=1"}, kafka.ErrInvalidRequest, "operation"},
				{[]string{"retention.ms=x"}, kafka.ErrInvalidConfig, "retention.ms"},
				{[]string{"retention.msec=1"}, kafka.ErrInvalidConfig, "did you mean retention.ms?"},
				{[]string{"max.compaction.lag.ms=1", "min.compaction.lag.ms=2"}, kafka.ErrInvalidConfig, "more than max.compaction.lag.ms=1"},
				{[]string{"+retention.ms=1"}, kafka.ErrInvalidConfig, "not a list"},
				{[]string{"+cleanup.policy=shred"}, kafka.ErrInvalidConfig, "not one of delete, compact"},
				{[]string{"!never.was"}, nil, ""},
				{nil, nil, ""},
			} {
				code, text := c.alter(v, false, topicResource, "t", tc.operations...)
				c.wantCode(strings.Join(tc.operations, " "), code, tc.want)
				if !strings.Contains(text, tc.text) && tc.want != nil {
					t.Errorf("%v: %q", tc.operations, text)
				}
			}
			if got := topic(); len(got) != 1 {
				t.Fatalf("v%d: changed by refused requests: %v", v, got)
			}
			if code, text := c.alter(v, true, topicResource, "t", "retention.ms=9"); code != 0 || len(topic()) != 1 {
				t.Errorf("validate only: %s %s, %v", codeName(code), text, topic())
			}
			if code, text := c.alter(v, false, topicResource, "t", "retention.ms=9", "!segment.ms", "-cleanup.policy=delete"); code != 0 {
				t.Errorf("%s %s", codeName(code), text)
			}
			if got := topic(); got["retention.ms"] != "9" || got["segment.ms"] != "" || len(got) != 2 {
				t.Errorf("v%d: %v", v, got)
			}
			if got, set := topic()["cleanup.policy"]; got != "" || !set {
				t.Errorf("v%d: cleanup.policy %q", v, got)
			}
			if code, text := c.alter(v, false, topicResource, "t", "+cleanup.policy=delete", "!retention.ms", "segment.ms=5"); code != 0 {
				t.Errorf("%s %s", codeName(code), text)
			}
			if got := topic(); got["cleanup.policy"] != "delete" {
				t.Errorf("v%d: %v", v, got)
			}
			if code, text := c.alter(v, false, topicResource, "t", "!cleanup.policy"); code != 0 {
				t.Errorf("%s %s", codeName(code), text)
			}
		})
		code, _ := c.alter(1, false, topicResource, "none", "retention.ms=1")
		c.wantCode("unknown topic", code, kafka.ErrUnknownTopicOrPartition)
		code, _ = c.alter(1, false, topicResource, "none", "retention.ms=x")
		c.wantCode("unknown topic, bad value", code, kafka.ErrInvalidConfig)
		code, _ = c.alter(1, false, topicResource, "", "retention.ms=1")
		c.wantCode("default of topics", code, kafka.ErrInvalidRequest)
	})
}

// In a mirror's request, a refused key does not affect the others, unless half of the change might
// delete records that all of it would keep.
func TestRefusedKeysDoNotAffectOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.clientID = "old->new|MirrorSourceConnector|replication-target-admin"
		for i, tc := range []struct {
			operations []string
			want       map[string]string
			text       []string
		}{
			{[]string{"retention.ms=-1", "remote.storage.enable=true", "flush.ms=1000"}, map[string]string{"retention.ms": "-1", "flush.ms": "1000"},
				[]string{"remote.storage.enable=true needs a bucket", "the other keys were set"}},
			{[]string{"vendor.tiering=on", "retention.ms=-1", "segment.bytes=1"}, map[string]string{"retention.ms": "-1"},
				[]string{"unknown topic key vendor.tiering", "segment.bytes: 1 is out of range"}},
			{[]string{"cleanup.policy=compcat", "retention.ms=1000"}, map[string]string{}, []string{"nothing was changed"}},
			{[]string{"cleanup.polcy=compact", "retention.ms=1000"}, map[string]string{}, []string{"did you mean cleanup.policy?", "nothing was changed"}},
			{[]string{"unclean.leader.election.enable=true"}, map[string]string{}, []string{"true is not supported"}},
		} {
			name := fmt.Sprint("t", i)
			c.create(name, 1)
			for _, validateOnly := range []bool{true, false} {
				code, text := c.alter(1, validateOnly, topicResource, name, tc.operations...)
				c.wantCode(strings.Join(tc.operations, " "), code, kafka.ErrInvalidConfig)
				for _, want := range tc.text {
					if !strings.Contains(text, want) && !validateOnly {
						t.Errorf("%v: %q, want %q", tc.operations, text, want)
					}
				}
				if got := c.Store.Image().Topic(name).Config; validateOnly && len(got) != 0 || !validateOnly && !maps.Equal(got, tc.want) {
					t.Errorf("%v: %v, want %v", tc.operations, got, tc.want)
				}
			}
		}
		code, text := c.alter(1, false, brokerResource, "", "log.cleanup.polcy=compact", "log.retention.ms=1000")
		if c.wantCode("misspelled broker key", code, kafka.ErrInvalidConfig); !strings.Contains(text, "nothing was changed") {
			t.Errorf("misspelled broker key: %q", text)
		}
		// A replacement with a refused key removes nothing.
		c.clientID = "adminclient-3" // MirrorMaker before 3.5
		c.create("r", 1, "segment.bytes", "2097152", "retention.ms", "5", "segment.ms", "6")
		req := kmsg.NewPtrAlterConfigsRequest()
		r := kmsg.NewAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = topicResource, "r"
		for _, kv := range [][2]string{{"segment.bytes", "1"}, {"retention.ms", "7"}} {
			rc := kmsg.NewAlterConfigsRequestResourceConfig()
			rc.Name, rc.Value = kv[0], &kv[1]
			r.Configs = append(r.Configs, rc)
		}
		req.Resources = append(req.Resources, r)
		c.wantCode("replace", call[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode, kafka.ErrInvalidConfig)
		if got := c.Store.Image().Topic("r").Config; !maps.Equal(got, map[string]string{"segment.bytes": "2097152", "retention.ms": "7", "segment.ms": "6"}) {
			t.Errorf("replaced: %v", got)
		}
		req.Resources[0].Configs = req.Resources[0].Configs[:1]
		req.Resources[0].Configs[0].Name = "no.such.key"
		c.wantCode("replace by empty value", call[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode, kafka.ErrInvalidConfig)
		if got := c.Store.Image().Topic("r").Config; len(got) != 3 {
			t.Errorf("replaced by an unknown key: %v", got)
		}
	})
}

// Keys that a newer release has set are described, do not prevent other changes, and can be
// removed.
func TestUnknownConfigsCanBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("t", 1)
		for _, r := range []metadata.Resource{{Type: metadata.TopicResource, Name: "t"}, {Type: metadata.BrokerResource}} {
			kind := kmsg.ConfigResourceType(r.Type)
			if err := c.Store.SetConfig(t.Context(), metadata.SetConfig{Resource: r, Values: map[string]*string{"of.tomorrow": kmsg.StringPtr("1")}}, false); err != nil {
				t.Fatal(err)
			}
			if e := c.entry(4, kind, r.Name, "of.tomorrow"); deref(e.Value) != "1" || !strings.Contains(deref(e.Documentation), "Unknown to this release") {
				t.Errorf("%+v", e)
			}
			key := map[metadata.ResourceType]string{metadata.TopicResource: "segment.ms", metadata.BrokerResource: "log.roll.ms"}[r.Type]
			for _, operation := range []string{key + "=5", "!of.tomorrow"} {
				if code, text := c.alter(1, false, kind, r.Name, operation); code != 0 {
					t.Errorf("%s: %s", operation, text)
				}
			}
			if got := c.Store.Image().Config(r); !maps.Equal(got, map[string]string{key: "5"}) {
				t.Errorf("%v", got)
			}
		}
	})
}

// Passwords are stored but not returned.
func TestSensitiveConfigsAreHidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "ssl.truststore.password=secret", "rack=a")
		for _, name := range []string{"ssl.truststore.password", "sasl.jaas.config"} {
			if e := c.entry(4, brokerResource, "1", name); !e.IsSensitive || e.Value != nil || len(e.ConfigSynonyms) > 0 && e.ConfigSynonyms[0].Value != nil {
				t.Errorf("%s: %+v", name, e)
			}
		}
		if e := c.entry(4, brokerResource, "1", "broker.rack"); deref(e.Value) != "a" {
			t.Errorf("broker.rack: %+v", e)
		}
	})
}

func TestAlterConfigsReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("t", 1, "segment.ms", "5", "retention.ms", "6")
		every(c, 33, func(v int16) {
			req := kmsg.NewPtrAlterConfigsRequest()
			r := kmsg.NewAlterConfigsRequestResource()
			r.ResourceType, r.ResourceName = topicResource, "t"
			rc := kmsg.NewAlterConfigsRequestResourceConfig()
			rc.Name, rc.Value = "retention.bytes", kmsg.StringPtr("7")
			r.Configs = append(r.Configs, rc)
			req.Resources = append(req.Resources, r, r)
			resp := call[*kmsg.AlterConfigsResponse](c, v, req)
			c.wantCode("duplicate resource", resp.Resources[0].ErrorCode, kafka.ErrInvalidRequest)
			req.Resources = req.Resources[:1]
			resp = call[*kmsg.AlterConfigsResponse](c, v, req)
			c.wantCode("replace", resp.Resources[0].ErrorCode, nil)
			if got := c.Store.Image().Topic("t").Config; len(got) != 1 || got["retention.bytes"] != "7" {
				t.Errorf("v%d: %v", v, got)
			}
			req.Resources[0].Configs[0].Value = nil
			c.wantCode("no value", call[*kmsg.AlterConfigsResponse](c, v, req).Resources[0].ErrorCode, kafka.ErrInvalidRequest)
		})
	})
}

// Every broker accepts keys about the membership of another one, which may be down, but none for
// all brokers.
func TestAlterMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.fence(2, true)
		for _, tc := range []struct {
			name       string
			operations []string
			want       *kafka.Error
		}{
			{"2", []string{"broker.drain=true", "broker.voter=never"}, nil},
			{"2", []string{"broker.drain=true", "message.max.bytes=1000"}, kafka.ErrInvalidRequest},
			{"2", []string{"broker.voter=perhaps"}, kafka.ErrInvalidRequest},
			{"3", []string{"broker.drain=true"}, kafka.ErrInvalidRequest},
			{"", []string{"broker.drain=true"}, kafka.ErrInvalidRequest},
		} {
			code, _ := c.alter(1, false, brokerResource, tc.name, tc.operations...)
			c.wantCode(fmt.Sprintf("%v of %q", tc.operations, tc.name), code, tc.want)
		}
		if img := c.Store.Image(); !img.Draining(2) || img.Vote(2) != metadata.VoteNever || len(img.Config(metadata.BrokerConfig(2))) != 2 {
			t.Errorf("configuration of broker 2: %v", img.Config(metadata.BrokerConfig(2)))
		}
	})
}

// Changes of broker configuration are in effect when the response arrives, and their source is
// reported.
func TestAlterBrokerConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "message.max.bytes=1000")
		c.create("t", 1)
		for _, tc := range []struct {
			name      string
			operation string
			want      *kafka.Error
			text      string
		}{
			{"", "num.partitions=3", kafka.ErrInvalidRequest, "while the broker runs"},
			{"", "message.max.bytes=x", kafka.ErrInvalidRequest, "message.max.bytes"},
			{"", "message.max.byte=1", kafka.ErrInvalidConfig, "did you mean message.max.bytes?"},
			{"", "authorizer.class.name=x", kafka.ErrInvalidRequest, "while the broker runs"},
			{"", "log.cleaner.min.cleanable.ratio=2", kafka.ErrInvalidRequest, "0 to 1"},
			{"2", "message.max.bytes=1", kafka.ErrInvalidRequest, "no broker 2"},
			{"x", "message.max.bytes=1", kafka.ErrInvalidRequest, "not a number"},
		} {
			code, text := c.alter(1, false, brokerResource, tc.name, tc.operation)
			c.wantCode(tc.operation, code, tc.want)
			if !strings.Contains(text, tc.text) {
				t.Errorf("%s: %q", tc.operation, text)
			}
		}
		limit := func() int32 { return c.Config.Load().Topic.MaxMessageBytes }
		step := func(name, operation string, want int32, source kmsg.ConfigSource) {
			t.Helper()
			if code, text := c.alter(1, false, brokerResource, name, operation); code != 0 {
				t.Fatalf("%s: %s", operation, text)
			}
			if got := limit(); got != want {
				t.Errorf("%s: got %d, want %d", operation, got, want)
			}
			for _, e := range []kmsg.DescribeConfigsResponseResourceConfig{
				c.entry(4, brokerResource, "1", "message.max.bytes"), c.entry(4, topicResource, "t", "max.message.bytes"),
			} {
				if e.Source != source {
					t.Errorf("%s: %s source %d, want %d", operation, e.Name, e.Source, source)
				}
			}
		}
		step("", "message.max.bytes=2000", 2000, kmsg.ConfigSourceDynamicDefaultBrokerConfig)
		step("1", "message.max.bytes=3000", 3000, kmsg.ConfigSourceDynamicBrokerConfig)
		step("", "message.max.bytes=4000", 3000, kmsg.ConfigSourceDynamicBrokerConfig)
		if r := c.describe(4, brokerResource, ""); len(r.Configs) != 1 || deref(r.Configs[0].Value) != "4000" {
			t.Errorf("defaults of all brokers: %+v", r)
		}
		step("1", "!message.max.bytes", 4000, kmsg.ConfigSourceDynamicDefaultBrokerConfig)
		step("", "!message.max.bytes", 1000, kmsg.ConfigSourceStaticBrokerConfig)
	})
}

// A broker's addresses, ID and data directory are returned under Kafka's names.
func TestDescribeBrokerAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "data=/data", "kafka=127.0.0.1:9092,127.0.0.1:9192")
		data, err := filepath.Abs("/data")
		if err != nil {
			t.Fatal(err)
		}
		for key, want := range map[string]string{
			"advertised.listeners": "PLAINTEXT://10.1.2.3:9092", "broker.id": "1",
			"listeners": "PLAINTEXT://127.0.0.1:9092,PLAINTEXT-2://127.0.0.1:9192", "log.dirs": data,
		} {
			e := c.entry(4, brokerResource, "1", key)
			if got := deref(e.Value); got != want {
				t.Errorf("%s is %q, want %q", key, got, want)
			}
			fixed := key != "advertised.listeners"
			if e.ReadOnly != fixed || e.Source != kmsg.ConfigSourceStaticBrokerConfig || len(e.ConfigSynonyms) != 1 || deref(e.Documentation) == "" {
				t.Errorf("%s: %+v", key, e)
			}
			if code, _ := c.alter(1, true, brokerResource, "1", key+"="+want); code == 0 && fixed {
				t.Errorf("%s can be changed", key)
			}
		}
		if r := c.describe(4, brokerResource, "", "broker.id", "listeners"); len(r.Configs) != 0 {
			t.Errorf("defaults of all brokers: %+v", r.Configs)
		}
		c.conn.Local.Host = "::1"
		if got := deref(c.entry(4, brokerResource, "1", "advertised.listeners").Value); got != "PLAINTEXT://[::1]:9092" {
			t.Errorf("over IPv6: %s", got)
		}
	})
}
