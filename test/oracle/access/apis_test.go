//go:build integration

package access

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/test/oracle/pair"
)

// TestAPIs compares the APIs that change rules, credentials and quotas. The anonymous client is a
// super user.
func TestAPIs(t *testing.T) {
	pair.AgainstApacheKafka(t, []string{"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"}, func(s *pair.Side) {
		rules(s)
		credentials(s)
		quotas(s)
	}, Known...)
}

func rules(s *pair.Side) {
	for v := int16(1); v <= 3; v++ {
		create := kmsg.NewPtrCreateACLsRequest()
		add := func(resource acl.Resource, pattern acl.Pattern, name, principal, host string, operation acl.Operation, permission acl.Permission) {
			create.Creations = append(create.Creations, kmsg.CreateACLsRequestCreation{ResourceType: resource, ResourcePatternType: pattern, ResourceName: name,
				Principal: principal, Host: host, Operation: operation, PermissionType: permission})
		}
		add(acl.Topic, acl.Literal, "t", "User:a", "*", acl.Read, acl.Allow)
		add(acl.Topic, acl.Prefixed, "t", "User:a", "10.0.0.1", acl.All, acl.Deny)
		add(acl.Topic, acl.Literal, "t", "User:a", "*", acl.Read, acl.Allow)
		add(acl.Cluster, acl.Literal, acl.ClusterName, "User:b", "*", acl.Alter, acl.Allow)
		add(acl.Cluster, acl.Literal, "another", "User:b", "*", acl.Alter, acl.Allow)
		add(acl.Topic, acl.Literal, "", "User:b", "*", acl.Alter, acl.Allow)
		add(acl.Topic, acl.Literal, "t", "b", "*", acl.Alter, acl.Allow)
		pair.Call[*kmsg.CreateACLsResponse](s, v, create)
		for _, pattern := range []acl.Pattern{kmsg.ACLResourcePatternTypeAny, kmsg.ACLResourcePatternTypeMatch, acl.Literal, acl.Prefixed} {
			for _, name := range []*string{nil, kmsg.StringPtr("t"), kmsg.StringPtr("topic")} {
				describe := kmsg.NewPtrDescribeACLsRequest()
				describe.ResourceType, describe.ResourcePatternType, describe.ResourceName = kmsg.ACLResourceTypeAny, pattern, name
				describe.Operation, describe.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
				pair.Call[*kmsg.DescribeACLsResponse](s, v, describe)
			}
		}
		remove := kmsg.NewPtrDeleteACLsRequest()
		for _, principal := range []string{"User:a", "User:none", "User:b"} {
			remove.Filters = append(remove.Filters, kmsg.DeleteACLsRequestFilter{ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
				Principal: &principal, Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny})
		}
		pair.Call[*kmsg.DeleteACLsResponse](s, v, remove)
	}
}

func credentials(s *pair.Side) {
	set := func(name string, mechanism int8, iterations int32) kmsg.AlterUserSCRAMCredentialsRequestUpsertion {
		return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: name, Mechanism: mechanism, Iterations: iterations, Salt: []byte("salt"), SaltedPassword: make([]byte, 32)}
	}
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	req.Upsertions = append(req.Upsertions, set("a", 1, 4096), set("b", 2, 16384), set("few", 1, 4095), set("many", 1, 16385), set("", 1, 4096), set("x", 3, 4096),
		set("twice", 1, 4096), set("twice", 2, 4096))
	req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: "none", Mechanism: 1})
	pair.Call[*kmsg.AlterUserSCRAMCredentialsResponse](s, 0, req)
	for _, names := range [][]string{nil, {"a"}, {"none", "b"}, {"a", "a"}} {
		describe := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
		for _, name := range names {
			describe.Users = append(describe.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
		}
		pair.Call[*kmsg.DescribeUserSCRAMCredentialsResponse](s, 0, describe)
	}
}

func quotas(s *pair.Side) {
	for v := int16(0); v <= 1; v++ {
		type part struct{ kind, name string }
		entry := func(key string, value float64, entity ...part) kmsg.AlterClientQuotasRequestEntry {
			e := kmsg.AlterClientQuotasRequestEntry{Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value}}}
			for _, p := range entity {
				row := kmsg.AlterClientQuotasRequestEntryEntity{Type: p.kind}
				if p.name != "<default>" {
					row.Name = &p.name
				}
				e.Entity = append(e.Entity, row)
			}
			return e
		}
		for _, e := range []kmsg.AlterClientQuotasRequestEntry{
			entry("producer_byte_rate", 1000, part{"user", "a"}), entry("consumer_byte_rate", 7, part{"user", "a"}, part{"client-id", "<default>"}),
			entry("request_percentage", 12.5, part{"client-id", "c"}), entry("controller_mutation_rate", 0.5, part{"user", "<default>"}),
			entry("connection_creation_rate", 9, part{"ip", "10.0.0.1"}), entry("producer_byte_rate", 9, part{"ip", "10.0.0.1"}),
			entry("producer_byte_rate", 1.5, part{"user", "a"}), entry("nonsense", 1, part{"user", "a"}), entry("producer_byte_rate", 1, part{"topic", "a"}),
			entry("producer_byte_rate", 1, part{"user", ""}), entry("producer_byte_rate", 1, part{"user", "a"}, part{"ip", "10.0.0.1"}),
		} {
			req := kmsg.NewPtrAlterClientQuotasRequest()
			req.Entries = append(req.Entries, e)
			pair.Call[*kmsg.AlterClientQuotasResponse](s, v, req)
		}
		for _, strict := range []bool{false, true} {
			for _, filter := range [][]kmsg.DescribeClientQuotasRequestComponent{nil, {{EntityType: "user", MatchType: 2}}, {{EntityType: "user", MatchType: 1}},
				{{EntityType: "user", Match: kmsg.StringPtr("a")}}, {{EntityType: "ip", MatchType: 2}}, {{EntityType: "ip", MatchType: 2}, {EntityType: "user", MatchType: 2}},
				{{EntityType: "topic", MatchType: 2}}, {{EntityType: "user", MatchType: 3}}} {
				describe := kmsg.NewPtrDescribeClientQuotasRequest()
				describe.Components, describe.Strict = filter, strict
				pair.Call[*kmsg.DescribeClientQuotasResponse](s, v, describe)
			}
		}
	}
}
