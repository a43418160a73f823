package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

func TestTopicConfig(t *testing.T) {
	const unlimited = "9223372036854775807"
	cfg := config.Default()
	cfg.RemoteStorage = true
	s := target.New(target.Options{CheckTopic: func(_ string, values map[string]string) error { return cfg.CheckTopic(values, false) }})
	pairs := func(text string) map[string]string {
		all := map[string]string{}
		for pair := range strings.FieldsSeq(text) {
			key, value, _ := strings.Cut(pair, "=")
			all[key] = value
		}
		return all
	}
	for name, c := range map[string]struct {
		defaults, set, given string
		want, left           string // an empty value must be absent
	}{
		"Kafka 2.8": {defaults: differenceKey + "=" + unlimited + " segment.bytes=5000000", set: "message.format.version=2.8-IV1 segment.ms=5",
			want: afterKey + "=" + unlimited + " segment.bytes= segment.ms=5", left: "message.format.version"},
		"Kafka 3.6": {defaults: beforeKey + "=" + unlimited, set: differenceKey + "=1000 " + afterKey + "=5", want: beforeKey + "=1000 " + afterKey + "=5"},
		"Redpanda": {defaults: "delete.retention.ms=-1", set: "compression.type=none redpanda.remote.write=true",
			want: "delete.retention.ms=" + unlimited + " compression.type=", left: "compression.type redpanda.remote.write"},
		"brokers": {set: "remote.storage.enable=true local.retention.ms=5 leader.replication.throttled.replicas=0:1 segment.bytes=100",
			want: "remote.storage.enable= segment.bytes=", left: "leader.replication.throttled.replicas local.retention.ms remote.storage.enable segment.bytes"},
		"short retention": {defaults: "retention.ms=1000", given: "remote.storage.enable=true local.retention.ms=5000 local.retention.bytes=9",
			want: "remote.storage.enable=true local.retention.ms= local.retention.bytes=9"},
		"compacted": {set: "cleanup.policy=compact", given: "remote.storage.enable=true", want: "remote.storage.enable= cleanup.policy=compact retention.ms=-1"},
	} {
		there, left := source.Config{Values: pairs(c.defaults + " " + c.set), Set: slices.Collect(maps.Keys(pairs(c.set)))}, finding.Tally{}
		got, err := NewCopier(s, &metadata.Link{TopicConfig: pairs(c.given)}, nil).TopicConfig("orders", there, left)
		var keys []string
		for _, statement := range slices.Sorted(maps.Keys(left)) {
			keys = append(keys, strings.Fields(statement)[0])
		}
		if err != nil || strings.Join(keys, " ") != c.left {
			t.Errorf("%s: %v, left out %v", name, err, left)
		}
		for key, value := range pairs(c.want) {
			if got[key] != value {
				t.Errorf("%s: %s=%s, want %s", name, key, got[key], value)
			}
		}
	}
	if got, err := NewCopier(s, &metadata.Link{}, nil).TopicConfig("orders", source.Config{Values: pairs("retention.ms=soon")}, finding.Tally{}); err == nil {
		t.Errorf("a topic without the source's retention: %v", got)
	}
}

// A link would not recognize its own rules and quotas after a change of these hashes.
func TestLedgerFormat(t *testing.T) {
	rule := acl.Rule{Resource: acl.Topic, Pattern: acl.Literal, Name: "orders", Principal: "User:a", Host: "*", Operation: acl.Read, Permission: acl.Allow}
	quota := hashQuota(metadata.QuotaEntity{User: metadata.QuotaPart{Name: "a"}}, "producer_byte_rate", 1e6)
	if got := fmt.Sprint(ledger{hashACL(rule): true, quota: true}); got != "MStO4ia8YbxbSwyByzQVRw" {
		t.Error(got)
	}
}

func TestDenialOfRoleWithoutMembers(t *testing.T) {
	theirs := []acl.Rule{{Resource: acl.Topic, Pattern: acl.Literal, Name: "orders", Principal: "Role:interns", Host: "*", Operation: acl.Read, Permission: acl.Deny}}
	for role, noted := range map[string]bool{"interns": false, "staff": true} {
		have := new(acl.Set).With(theirs, nil).WithMembers([]acl.Member{{Role: role, Principal: "User:a"}}, nil)
		p := &ACLPlan{Ownership: &Ownership{}, have: have, noted: finding.Tally{}}
		if err := p.follow(theirs); err != nil || strings.Contains(fmt.Sprint(p.Found), "DENY Role:interns") != noted {
			t.Errorf("with a member of %s: %v, %v", role, p.Found, err)
		}
	}
}
