package kafkaapi

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestACLs creates, describes and deletes rules through the API.
func TestACLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.Authorizer = &acl.Authorizer{SuperUsers: map[string]bool{"User:root": true}}
		c.conn.Principal = "User:root"
		every(c, 30, func(v int16) {
			create := kmsg.NewPtrCreateACLsRequest()
			for _, r := range []acl.Rule{
				{Resource: acl.Topic, Pattern: acl.Literal, Name: "t", Principal: "User:a", Host: "0:0:0:0:0:0:0:1", Operation: acl.Read, Permission: acl.Allow},
				{Resource: acl.Topic, Pattern: acl.Prefixed, Name: "t", Principal: "User:a", Host: "*", Operation: acl.Read, Permission: acl.Deny},
				{Resource: acl.Topic, Pattern: acl.Literal, Name: "t", Principal: "a", Host: "*", Operation: acl.Read, Permission: acl.Allow},
				{Resource: acl.Topic, Pattern: acl.Literal, Name: "t", Principal: "User:a", Host: "::1", Operation: acl.Read, Permission: acl.Allow},
			} {
				create.Creations = append(create.Creations, kmsg.CreateACLsRequestCreation{ResourceType: r.Resource, ResourceName: r.Name, ResourcePatternType: r.Pattern,
					Principal: r.Principal, Host: r.Host, Operation: r.Operation, PermissionType: r.Permission})
			}
			for range 2 { // creating a rule again succeeds
				resp := call[*kmsg.CreateACLsResponse](c, v, create)
				for i, want := range []*kafka.Error{nil, nil, kafka.ErrInvalidRequest, nil} {
					c.wantCode(fmt.Sprintf("create v%d, rule %d", v, i), resp.Results[i].ErrorCode, want)
				}
			}
			if n := c.Store.Image().ACLs().Len(); n != 2 {
				t.Fatalf("%d rules, want 2", n)
			}
			describe := kmsg.NewPtrDescribeACLsRequest()
			describe.ResourceType, describe.ResourcePatternType, describe.ResourceName = acl.Topic, kmsg.ACLResourcePatternTypeMatch, kmsg.StringPtr("t")
			describe.Operation, describe.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
			described := call[*kmsg.DescribeACLsResponse](c, v, describe)
			if described.ErrorCode != 0 || len(described.Resources) != 2 || len(described.Resources[0].ACLs) != 1 || described.Resources[0].ACLs[0].Host != "::1" {
				t.Errorf("describe v%d: %+v", v, described)
			}
			describe.Operation = 0
			c.wantCode("describe an unknown operation", call[*kmsg.DescribeACLsResponse](c, v, describe).ErrorCode, kafka.ErrInvalidRequest)

			remove := kmsg.NewPtrDeleteACLsRequest()
			remove.Filters = []kmsg.DeleteACLsRequestFilter{
				{ResourceType: acl.Topic, ResourcePatternType: acl.Prefixed, Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny},
				{ResourceType: acl.Topic, ResourcePatternType: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny},
				{},
			}
			deleted := call[*kmsg.DeleteACLsResponse](c, v, remove)
			if len(deleted.Results) != 3 || len(deleted.Results[0].MatchingACLs) != 1 || len(deleted.Results[1].MatchingACLs) != 2 || deleted.Results[2].ErrorCode != kafka.ErrInvalidRequest.Code {
				t.Errorf("delete v%d: %+v", v, deleted)
			}
			if n := c.Store.Image().ACLs().Len(); n != 0 {
				t.Fatalf("%d rules are left", n)
			}
		})
	})
}

// TestScramCredentials sets, describes and deletes credentials as kafka-configs does.
func TestScramCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		alter := func(deletions []string, upsertions ...string) string {
			t.Helper()
			req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
			for _, name := range deletions {
				req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: name, Mechanism: 1})
			}
			for _, name := range upsertions {
				req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: name, Mechanism: 1, Iterations: 4096, Salt: []byte("salt"),
					SaltedPassword: []byte{0x1d, 0x96, 0xee, 0x3a, 0x52, 0x9b, 0x5a, 0x5f, 0x9e, 0x47, 0xc0, 0x1f, 0x22, 0x9a, 0x2c, 0xb8, 0xa6, 0xe1, 0x5f, 0x7d, 0x69, 0xaf, 0xcc, 0xdf, 0x5e, 0x49, 0xe2, 0xfa, 0x17, 0x0f, 0x5c, 0x9f}})
			}
			var out []string
			for _, r := range call[*kmsg.AlterUserSCRAMCredentialsResponse](c, 0, req).Results {
				out = append(out, r.User+" "+codeName(r.ErrorCode))
			}
			return strings.Join(out, ", ")
		}
		if got := alter([]string{"c", "b"}, "a", "b", "", "d"); got != "c RESOURCE_NOT_FOUND, b DUPLICATE_RESOURCE, a NONE,  UNACCEPTABLE_CREDENTIAL, d NONE" {
			t.Errorf("alter: %s", got)
		}
		credential, ok := c.Store.Image().ScramCredential("a", metadata.ScramSHA256)
		if !ok || len(credential.StoredKey) != 32 || len(credential.ServerKey) != 32 || string(credential.Salt) != "salt" || credential.Iterations != 4096 {
			t.Errorf("credential of %d and %d bytes", len(credential.StoredKey), len(credential.ServerKey))
		}
		describe := func(names ...string) string {
			req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
			for _, name := range names {
				req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
			}
			var out []string
			for _, r := range call[*kmsg.DescribeUserSCRAMCredentialsResponse](c, 0, req).Results {
				out = append(out, fmt.Sprint(r.User, " ", codeName(r.ErrorCode), " ", len(r.CredentialInfos)))
			}
			return strings.Join(out, ", ")
		}
		if got := describe(); got != "a NONE 1, d NONE 1" {
			t.Errorf("describe all: %s", got)
		}
		if got := describe("d", "x", "a", "a"); got != "d NONE 1, x RESOURCE_NOT_FOUND 0, a DUPLICATE_RESOURCE 0" {
			t.Errorf("describe: %s", got)
		}
		if got := alter([]string{"a", "d"}); got != "a NONE, d NONE" || describe() != "" {
			t.Errorf("delete: %s, left %s", got, describe())
		}
	})
}

// TestClientQuotas changes and describes quotas, with the filters of KIP-546.
func TestClientQuotas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		name := func(s string) *string {
			if s == "" {
				return nil
			}
			return &s
		}
		entry := func(key string, value float64, entity ...string) kmsg.AlterClientQuotasRequestEntry {
			e := kmsg.AlterClientQuotasRequestEntry{Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value, Remove: value == 0}}}
			for i := 0; i < len(entity); i += 2 {
				e.Entity = append(e.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: entity[i], Name: name(entity[i+1])})
			}
			return e
		}
		every(c, 49, func(v int16) {
			req := kmsg.NewPtrAlterClientQuotasRequest()
			req.Entries = []kmsg.AlterClientQuotasRequestEntry{
				entry("producer_byte_rate", 1000, "user", "a"),
				entry("consumer_byte_rate", 500, "user", "a", "client-id", ""),
				entry("producer_byte_rate", 5, "client-id", "x"),
				entry("producer_byte_rate", 5, "topic", "x"),
				entry("bogus", 5, "user", "b"),
				entry("producer_byte_rate", 5, "user", "b", "user", "c"),
			}
			for _, validateOnly := range []bool{true, false} {
				req.ValidateOnly = validateOnly
				for i, row := range call[*kmsg.AlterClientQuotasResponse](c, v, req).Entries {
					want := kafka.ErrInvalidRequest
					if i < 3 {
						want = nil
					}
					c.wantCode(fmt.Sprintf("alter v%d, entry %d", v, i), row.ErrorCode, want)
				}
				if n := c.Store.Image().Quotas().Len(); validateOnly && n != 0 || !validateOnly && n != 3 {
					t.Errorf("%d entities after validateOnly=%v", n, validateOnly)
				}
			}
			for _, tc := range []struct {
				strict bool
				filter []kmsg.DescribeClientQuotasRequestComponent
				want   int // number of entities; -1 for an error
			}{
				{false, nil, 3},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", MatchType: 0, Match: name("a")}}, 2},
				{true, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", MatchType: 0, Match: name("a")}}, 1},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "client-id", MatchType: 1}}, 1},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "client-id", MatchType: 2}}, 2},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "client-id", MatchType: 2}, {EntityType: "ip", MatchType: 2}}, -1},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "client-id", MatchType: 0}}, -1},
				{false, []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "topic", MatchType: 2}}, -1},
			} {
				describe := kmsg.NewPtrDescribeClientQuotasRequest()
				describe.Components, describe.Strict = tc.filter, tc.strict
				resp := call[*kmsg.DescribeClientQuotasResponse](c, v, describe)
				if (resp.ErrorCode != 0) != (tc.want < 0) || tc.want >= 0 && len(resp.Entries) != tc.want {
					t.Errorf("describe v%d %+v: %+v, want %d entities", v, tc.filter, resp, tc.want)
				}
			}
			for i := range req.Entries[:3] {
				req.Entries[i].Ops[0].Remove = true
			}
			call[*kmsg.AlterClientQuotasResponse](c, v, req)
			if n := c.Store.Image().Quotas().Len(); n != 0 {
				t.Errorf("%d entities are left", n)
			}
		})
	})
}

// TestQuotasOfAddresses: a quota applies to an IP address however it is spelled.
func TestQuotasOfAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		alter := func(address string, remove bool) {
			t.Helper()
			req := kmsg.NewPtrAlterClientQuotasRequest()
			req.Entries = []kmsg.AlterClientQuotasRequestEntry{{Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "ip", Name: &address}},
				Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: metadata.ConnectionCreationRateQuota, Value: 5, Remove: remove}}}}
			resp := call[*kmsg.AlterClientQuotasResponse](c, 1, req)
			if row := resp.Entries[0]; row.ErrorCode != 0 || *row.Entity[0].Name != address {
				t.Fatalf("%s: %+v", address, row)
			}
		}
		alter("2001:DB8:0::1", false)
		if got := c.Store.Image().Quotas().Of(metadata.QuotaEntity{IP: metadata.QuotaPart{Name: "2001:db8::1"}}); got[metadata.ConnectionCreationRateQuota] != 5 {
			t.Errorf("the address has the quotas %v", got)
		}
		describe := kmsg.NewPtrDescribeClientQuotasRequest()
		describe.Components = []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "ip", Match: kmsg.StringPtr("2001:db8:0:0::1")}}
		if resp := call[*kmsg.DescribeClientQuotasResponse](c, 1, describe); len(resp.Entries) != 1 {
			t.Errorf("describe: %+v", resp)
		}
		if alter("2001:db8::0:1", true); c.Store.Image().Quotas().Len() != 0 {
			t.Error("the quota was not deleted")
		}
	})
}

// TestRightToWriteIsEnough: producers are idempotent by default, and the right to write to one
// topic allows that (KIP-679).
func TestRightToWriteIsEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		write := allowed("carol", acl.Topic, "secret")
		write.Operation = acl.Write
		g := newGuarded(t, write)
		g.as("carol")
		init := func() int16 {
			return call[*kmsg.InitProducerIDResponse](g.cluster, 4, kmsg.NewPtrInitProducerIDRequest()).ErrorCode
		}
		g.wantCode("producer ID", init(), nil)
		if p := g.produceOne(g.topic, -1, batchOf(nil, "x")); p.ErrorCode != 0 {
			t.Errorf("produce: %s", codeName(p.ErrorCode))
		}
		resp := call[*kmsg.MetadataResponse](g.cluster, 9, metadataRequest(9, "secret"))
		if len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != 0 {
			t.Errorf("metadata: %+v", resp.Topics)
		}
		if got := g.fetchCall(12, fetchOf(g.topic, 0)).Topics[0].Partitions[0].ErrorCode; got != kafka.ErrTopicAuthorizationFailed.Code {
			t.Errorf("fetch: %s", codeName(got))
		}
		g.as("dave")
		g.wantCode("producer ID of a user without permissions", init(), kafka.ErrClusterAuthorizationFailed)
	})
}

// TestAutoCreationNeedsTheRight: a user who may describe a topic but not create it gets an error
// instead of a new topic.
func TestAutoCreationNeedsTheRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		describe := allowed("carol", acl.Topic, "new")
		describe.Operation = acl.Describe
		create := allowed("dave", acl.Topic, "new")
		g := newGuarded(t, describe, create)
		req := metadataRequest(9, "new")
		req.AllowAutoTopicCreation, req.IncludeTopicAuthorizedOperations = true, true
		g.as("carol")
		if resp := call[*kmsg.MetadataResponse](g.cluster, 9, req); resp.Topics[0].ErrorCode != kafka.ErrTopicAuthorizationFailed.Code || g.Store.Image().Topic("new") != nil {
			t.Errorf("without the permission to create: %+v", resp.Topics[0])
		}
		g.as("dave")
		if resp := call[*kmsg.MetadataResponse](g.cluster, 9, req); resp.Topics[0].ErrorCode != 0 || resp.Topics[0].AuthorizedOperations != topicOperations {
			t.Errorf("with the right: %+v", resp.Topics[0])
		}
		g.as("carol")
		if resp := call[*kmsg.MetadataResponse](g.cluster, 9, req); resp.Topics[0].ErrorCode != 0 || resp.Topics[0].AuthorizedOperations != 1<<acl.Describe {
			t.Errorf("existing topic: %+v", resp.Topics[0])
		}
	})
}

// TestRefusedReassignments: Java's admin client shows the error of the request only if the response
// has a row for each partition.
func TestRefusedReassignments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t)
		g.as("eve")
		resp := call[*kmsg.AlterPartitionAssignmentsResponse](g.cluster, 1, request(45, "secret", kafka.TopicID{}))
		want := kafka.ErrClusterAuthorizationFailed.Code
		if resp.ErrorCode != want || len(resp.Topics) != 1 || resp.Topics[0].Topic != "secret" || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].ErrorCode != want {
			t.Errorf("%+v", resp)
		}
	})
}

// TestFetchSessionOfAnotherUser: a session has names of topics, so another user must not resume or
// close it.
func TestFetchSessionOfAnotherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("carol", acl.Topic, "secret"), allowed("dave", acl.Topic, "secret"))
		g.as("carol")
		req := fetchOf(g.topic, 0)
		req.SessionEpoch = 0
		session := g.fetchCall(12, req).SessionID
		next := kmsg.NewPtrFetchRequest()
		next.MaxBytes, next.SessionID, next.SessionEpoch = 1<<20, session, 1
		g.as("dave")
		if got := g.fetchCall(12, next).ErrorCode; session == 0 || got != kafka.ErrFetchSessionIDNotFound.Code {
			t.Errorf("session %d of another user: %s", session, codeName(got))
		}
		end := kmsg.NewPtrFetchRequest()
		end.MaxBytes, end.SessionID, end.SessionEpoch = 1<<20, session, -1
		g.fetchCall(12, end)
		g.as("carol")
		if got := g.fetchCall(12, next).ErrorCode; got != 0 {
			t.Errorf("own session: %s", codeName(got))
		}
	})
}

// TestRegexMatchesAllowedTopics: a regular expression of a consumer group matches only topics that
// the member may describe, and others as soon as it may.
func TestRegexMatchesAllowedTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, allowed("carol", acl.Group, "readers"), allowed("carol", acl.Topic, "orders-a"))
		a, b := g.create("orders-a", 1), g.create("orders-b", 1)
		g.as("carol")
		req := consumerHeartbeat("readers", "member", 0)
		req.SubscribedTopicNames, req.SubscribedTopicRegex = nil, kmsg.StringPtr("orders-.*")
		resp := g.heartbeat848(1, req, nil)
		if resp.Assignment == nil || len(resp.Assignment.Topics) != 1 || resp.Assignment.Topics[0].TopicID != a.ID {
			t.Fatalf("assignment: %+v, want orders-a", resp.Assignment)
		}
		if err := g.Store.ChangeACLs(t.Context(), metadata.ChangeACLs{Add: []acl.Rule{allowed("carol", acl.Topic, "orders-b")}}); err != nil {
			t.Fatal(err)
		}
		next := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		next.Group, next.MemberID, next.MemberEpoch = "readers", "member", resp.MemberEpoch
		resp = g.heartbeat848(1, next, nil)
		if resp.Assignment == nil || len(resp.Assignment.Topics) != 2 || resp.Assignment.Topics[0].TopicID != b.ID && resp.Assignment.Topics[1].TopicID != b.ID {
			t.Errorf("assignment after the right was granted: %+v, want both topics", resp.Assignment)
		}
	})
}

// TestNewConnectionsKnowTheRules: a client that connects after a rule was changed through another
// node is judged by it.
func TestNewConnectionsKnowTheRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t)
		old := g.Store.Image()
		if err := g.Store.ChangeACLs(t.Context(), metadata.ChangeACLs{Add: []acl.Rule{allowed("carol", acl.Topic, "secret")}}); err != nil {
			t.Fatal(err)
		}
		g.Store = &lagging{Store: g.Store, old: old}
		g.as("carol")
		req := metadataRequest(9, "secret")
		g.wantCode("a connection that exists", call[*kmsg.MetadataResponse](g.cluster, 9, req).Topics[0].ErrorCode, kafka.ErrTopicAuthorizationFailed)
		call[*kmsg.ApiVersionsResponse](g.cluster, 0, kmsg.NewPtrApiVersionsRequest())
		g.wantCode("a new connection", call[*kmsg.MetadataResponse](g.cluster, 9, req).Topics[0].ErrorCode, nil)
	})
}
