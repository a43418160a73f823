package kafkaapi

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/auditlog"
)

// denial is the last permission that a request's client lacked. It is audited as a refusal only if
// the response has a matching error, because listings silently omit the resources that a client may
// not see.
type denial struct {
	acl.Request
	any bool
}

// audited runs a request, and writes its changes or the denied permission to the audit log.
func (h *Handlers) audited(ctx context.Context, k *Key, r *Request) Reply {
	denied := &denial{}
	r.access.denied = denied
	changes := changesOf(r.Body) // call this before the handler, which rewrites a request that creates a fork
	changes = append(changes, removals(r)...)
	reply := k.handle(h, ctx, r)
	return func(ctx context.Context) Response {
		resp := reply(ctx)
		for _, name := range r.created {
			changes = append(changes, "topic "+name)
		}
		if r.changed != "" {
			changes = append(changes, r.changed)
		}
		if len(changes) == 0 && !denied.any {
			return resp
		}
		event := auditlog.Event{Kind: auditlog.Change, API: k.Name(), ClientID: strings.Clone(r.ClientID), Principal: "User:ANONYMOUS", Changes: changes}
		if r.Conn != nil {
			event.Principal = cmp.Or(r.Conn.Principal, event.Principal)
			if r.Conn.Remote.IsValid() {
				event.Remote = acl.HostOf(r.Conn.Remote)
			}
		}
		codes := map[int16]bool{}
		if resp.Message != nil {
			for _, code := range AppendErrorCodes(nil, resp.Message) {
				codes[code] = true
			}
		}
		for code := range codes {
			event.Errors = append(event.Errors, ErrorName(code))
		}
		slices.Sort(event.Errors)
		refused := resp.Message == nil || slices.ContainsFunc([]int16{kafka.ErrTopicAuthorizationFailed.Code, kafka.ErrGroupAuthorizationFailed.Code,
			kafka.ErrClusterAuthorizationFailed.Code, kafka.ErrTransactionalIDAuthorizationFailed.Code,
			kafka.ErrDelegationTokenAuthorizationFailed.Code}, func(code int16) bool { return codes[code] })
		if denied.any && refused {
			event.Kind, event.Right, event.Resource = auditlog.Refusal, denied.Operation.String(), ResourceText(denied.Resource, denied.Name)
		} else if len(changes) == 0 {
			return resp
		}
		event.Roles = r.access.acls.RolesOf(r.access.principal, r.access.roles)
		h.Audit.Add(event)
		return resp
	}
}

// ResourceText returns a resource as the audit log names it.
func ResourceText(kind acl.Resource, name string) string {
	text := strings.ToLower(strings.ReplaceAll(kind.String(), "_", " "))
	if kind == acl.Cluster {
		return text
	}
	return text + " " + name
}

// changesOf describes a request's changes for the audit log; nil if it changes nothing. It leaves
// out passwords, and the values of most configuration keys; see configText.
func changesOf(body kmsg.Request) []string {
	for _, describe := range []func(kmsg.Request, func(string, ...any)){topicChanges, accessChanges, clusterChanges} {
		var list []string
		if describe(body, func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }); list != nil && !validatesOnly(body) {
			return list
		}
	}
	return nil
}

// validatesOnly reports whether a request is a dry run. All APIs name this field alike.
func validatesOnly(body kmsg.Request) bool {
	field := reflect.ValueOf(body).Elem().FieldByName("ValidateOnly")
	return field.IsValid() && field.Bool()
}

// topicChanges describes changes of topics and of configuration.
func topicChanges(body kmsg.Request, add func(string, ...any)) {
	switch req := body.(type) {
	case *kmsg.CreateTopicsRequest:
		for _, t := range req.Topics {
			add("topic %s%s", t.Topic, forkText(t.Configs))
		}
	case *kmsg.DeleteTopicsRequest:
		if purges(req) {
			add("purge")
		}
		for _, t := range requestedDeletions(req) {
			if t.name != nil {
				add("topic %s", *t.name)
			} else {
				add("topic with ID %s", t.id)
			}
		}
	case *kmsg.CreatePartitionsRequest:
		for _, t := range req.Topics {
			add("topic %s: %d partitions", t.Topic, t.Count)
		}
	case *kmsg.DeleteRecordsRequest:
		for _, t := range req.Topics {
			add("topic %s: records", t.Topic)
		}
	case *kmsg.AlterConfigsRequest:
		for _, r := range req.Resources {
			for _, c := range r.Configs {
				add("%s", configText(r.ResourceType, r.ResourceName, c.Name, c.Value))
			}
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		for _, r := range req.Resources {
			for _, c := range r.Configs {
				if r.ResourceType == RoleResource {
					add("%s", memberText(r.ResourceName, c.Name, c.Op))
					continue
				}
				add("%s %s", strings.ToLower(c.Op.String()), configText(r.ResourceType, r.ResourceName, c.Name, c.Value))
			}
		}
	}
}

// accessChanges describes changes of ACLs, users and quotas.
func accessChanges(body kmsg.Request, add func(string, ...any)) {
	switch req := body.(type) {
	case *kmsg.CreateACLsRequest:
		for _, c := range req.Creations {
			add("%s", acl.Rule{Resource: c.ResourceType, Pattern: c.ResourcePatternType, Name: c.ResourceName,
				Principal: c.Principal, Host: c.Host, Operation: c.Operation, Permission: c.PermissionType})
		}
	case *kmsg.DeleteACLsRequest:
		for _, f := range req.Filters {
			add("%s %s %s on %s %s", f.PermissionType, textOr(f.Principal, "any principal"), f.Operation, f.ResourceType, textOr(f.ResourceName, "of any name"))
		}
	case *kmsg.AlterUserSCRAMCredentialsRequest:
		if endsConnections(req) {
			add("end connections")
		}
		for _, u := range req.Upsertions {
			add("user %s: %s", u.Name, metadata.ScramMechanism(u.Mechanism))
		}
		for _, u := range req.Deletions {
			add("user %s: %s deleted", u.Name, metadata.ScramMechanism(u.Mechanism))
		}
	case *kmsg.AlterClientQuotasRequest:
		for _, e := range req.Entries {
			var entity []string
			for _, part := range e.Entity {
				entity = append(entity, part.Type+" "+textOr(part.Name, "(default)"))
			}
			for _, op := range e.Ops {
				value := "=" + strconv.FormatFloat(op.Value, 'f', -1, 64)
				if op.Remove {
					value = " deleted"
				}
				add("quota of %s: %s%s", strings.Join(entity, ", "), op.Key, value)
			}
		}
	}
}

// clusterChanges describes changes of replicas, groups, brokers and transactions.
func clusterChanges(body kmsg.Request, add func(string, ...any)) {
	switch req := body.(type) {
	case *kmsg.AlterPartitionAssignmentsRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				if placementOf(&p, metadata.AnyPartitionEpoch) == metadata.Release {
					add("replicas of %s/%d: released", t.Topic, p.Partition)
					continue
				}
				add("replicas of %s/%d: %v", t.Topic, p.Partition, p.Replicas)
			}
		}
	case *kmsg.ElectLeadersRequest:
		if len(req.Topics) == 0 {
			add("leaders of all partitions")
		}
		for _, t := range req.Topics {
			add("leaders of topic %s", t.Topic)
		}
	case *kmsg.DeleteGroupsRequest:
		for _, g := range req.Groups {
			add("group %s", g)
		}
	case *kmsg.OffsetDeleteRequest:
		for _, t := range req.Topics {
			if names := deletedOffsets(&t); names != nil {
				add("offsets of group %s: %s deleted", req.Group, human.List(names, partitionsAudited))
			}
		}
	case *kmsg.AlterShareGroupOffsetsRequest:
		for _, t := range req.Topics {
			add("offsets of group %s: topic %s changed", req.GroupID, t.Topic)
		}
	case *kmsg.DeleteShareGroupOffsetsRequest:
		for _, t := range req.Topics {
			add("offsets of group %s: topic %s deleted", req.GroupID, t.Topic)
		}
	case *kmsg.UnregisterBrokerRequest:
		add("broker %d", req.BrokerID)
	case *kmsg.UpdateFeaturesRequest:
		for _, f := range req.FeatureUpdates {
			add("feature %s: %d", f.Feature, f.MaxVersionLevel)
		}
	case *kmsg.AddRaftVoterRequest:
		add("voter %d", req.VoterID)
	case *kmsg.RemoveRaftVoterRequest:
		add("voter %d", req.VoterID)
	case *kmsg.WriteTxnMarkersRequest:
		for _, m := range req.Markers {
			add("transaction of producer %d", m.ProducerID)
		}
	}
}

// forkText describes the source of a new topic that is forked or restored from another one. The
// text is empty for other topics.
func forkText(configs []kmsg.CreateTopicsRequestTopicConfig) string {
	var of, at string
	for _, c := range configs {
		switch {
		case c.Value == nil:
		case c.Name == ForkOfKey:
			of = ": fork of " + *c.Value
		case c.Name == RestoreOfKey:
			of = ": restored from " + *c.Value
		case c.Name == ForkAtKey, c.Name == RestoreAtKey:
			at = " at " + *c.Value
		}
	}
	if of == "" {
		return ""
	}
	return of + at
}

func textOr(s *string, other string) string {
	if s == nil {
		return other
	}
	return *s
}

// configText describes a change of a key. A client may put a password into any key by mistake, so
// the value is included only for topic keys, super.users and advertised.listeners.
func configText(kind kmsg.ConfigResourceType, resource, key string, value *string) string {
	text := fmt.Sprintf("%s %s: %s", strings.ToLower(kind.String()), resource, key)
	ofTopic := kind == kmsg.ConfigResourceTypeTopic && config.TopicKey(key) != nil
	if value != nil && (ofTopic || key == metadata.SuperUsersKey || key == config.AdvertisedKey) {
		text += "=" + *value
	}
	return text
}
