package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// User is a user with a password.
type User struct {
	Name       string
	Mechanisms []int8
	// OldPassword is the mechanism whose password stayed when the other one's was replaced; 0 for
	// none.
	OldPassword int8
	HasTokens   bool // the user owns or has created a valid delegation token
}

// Users returns those of the named users that exist, or all users, sorted by name.
func (c Client) Users(ctx context.Context, names ...string) (users []User, _ error) {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Results {
		if r.ErrorCode == kerr.ResourceNotFound.Code {
			continue
		} else if r.ErrorCode != 0 {
			return nil, Err(r.ErrorCode, r.ErrorMessage)
		}
		user := User{Name: r.User, HasTokens: kafkaapi.HasTokens(r)}
		for _, info := range r.CredentialInfos {
			user.Mechanisms = append(user.Mechanisms, info.Mechanism)
			if kafkaapi.HasOldPassword(info) {
				user.OldPassword = info.Mechanism
			}
		}
		users = append(users, user)
	}
	slices.SortFunc(users, func(a, b User) int { return strings.Compare(a.Name, b.Name) })
	return users, Err(resp.ErrorCode, resp.ErrorMessage)
}

// Mechanisms returns the SCRAM mechanisms for which a user has a password; none for an unknown
// user.
func (c Client) Mechanisms(ctx context.Context, user string) ([]int8, error) {
	found, err := c.Users(ctx, user)
	if len(found) == 0 {
		return nil, err
	}
	return found[0].Mechanisms, err
}

// SetPassword adds a user or changes its password, for all mechanisms. It returns a note if the
// user's delegation tokens stay valid. They must, because running jobs outlast a rotation.
//
// Kafka allows only one change per user in a request, so each mechanism needs its own request. With
// endConnections, all go into one request, because that request may end the caller's own
// connection. A broker that cannot end connections refuses that request with DUPLICATE_RESOURCE.
func (c Client) SetPassword(ctx context.Context, user, password string, endConnections bool) (note string, _ error) {
	upsertions, err := auth.Upsertions(user, password)
	if err != nil {
		return "", err
	}
	found, err := c.Users(ctx, user)
	if err != nil {
		return "", err
	}
	// The cluster takes both passwords for current once the one that lags has been set. A
	// mechanism that the user lacks comes last for the same reason.
	if len(found) > 0 {
		first := upsertions[0].Mechanism
		if found[0].OldPassword == first || !slices.Contains(found[0].Mechanisms, first) {
			slices.Reverse(upsertions)
		}
	}
	size := 1
	if endConnections {
		size = len(upsertions)
	}
	for part := range slices.Chunk(upsertions, size) {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		if req.Upsertions = part; endConnections {
			kafkaapi.EndConnections(req)
		}
		if err := c.alterCredentials(ctx, req); err != nil {
			return "", err
		}
	}
	if len(found) > 0 && found[0].HasTokens && !endConnections {
		note = fmt.Sprintf("the delegation tokens of user %s stay valid; if the old password has leaked, "+
			"revoke them with `chronik user password %s --end-connections`", user, shell.Word(user))
	}
	return note, nil
}

// DeleteUser deletes a user's credentials, in the order of mechanisms.
func (c Client) DeleteUser(ctx context.Context, user string, mechanisms []int8) error {
	for _, m := range mechanisms { // a request can change a user only once
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: user, Mechanism: m}}
		if err := c.alterCredentials(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

func (c Client) alterCredentials(ctx context.Context, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	if c.DryRun {
		req = kafkaapi.CheckCredentials(req)
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return First(lists.Map(resp.Results, func(r kmsg.AlterUserSCRAMCredentialsResponseResult) error {
		return Err(r.ErrorCode, r.ErrorMessage)
	}), nil)
}

// SuperUsers returns the principals of the cluster's super users. A node's configuration may name
// more.
func (c Client) SuperUsers(ctx context.Context) ([]string, error) {
	defaults, err := c.Config(ctx, Broker, "")
	return acl.Principals(defaults.Value(metadata.SuperUsersKey)), err
}

// SuperUsersChange returns a change that appends principals to the cluster's super users, or
// subtracts them.
func SuperUsersChange(op kmsg.IncrementalAlterConfigOp, principals []string) ConfigChange {
	return ConfigChange{ResourceType: Broker, Configs: []KeyChange{
		{Name: metadata.SuperUsersKey, Op: op, Value: new(strings.Join(principals, ";"))},
	}}
}

// Authorizer returns the access control that a node's configuration sets up. The result does not
// include the cluster-wide super users, which are in the [acl.Set].
func (c Config) Authorizer() *acl.Authorizer {
	uncovered := strings.TrimSpace(c.Value("allow.everyone.if.no.acl.found"))
	a := &acl.Authorizer{SuperUsers: map[string]bool{}, AllowUncovered: strings.EqualFold(uncovered, "true")}
	a.DenyAnyCase = strings.Contains(strings.ToUpper(c.Value("sasl.enabled.mechanisms")), config.GSSAPI)
	for _, s := range c.Synonyms(metadata.SuperUsersKey)[metadata.SuperUsersKey] {
		for _, principal := range acl.Principals(s.Value) {
			a.SuperUsers[principal] = a.SuperUsers[principal] || s.Source != config.FromAllBrokers
		}
	}
	return a
}

// ACLs returns all ACLs.
func (c Client) ACLs(ctx context.Context) (all []acl.Rule, _ error) {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			all = append(all, acl.Rule{Resource: r.ResourceType, Pattern: r.ResourcePatternType, Name: r.ResourceName,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, Permission: a.PermissionType})
		}
	}
	return all, Err(resp.ErrorCode, resp.ErrorMessage)
}

// CreateACLs creates ACLs. In a dry run, they succeed or fail together.
func (c Client) CreateACLs(ctx context.Context, added ...acl.Rule) ([]error, error) {
	if c.DryRun {
		return make([]error, len(added)), c.checkACLs(ctx, added)
	}
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = lists.Map(added, acl.Rule.Creation)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(resp.Results) != len(added) {
		return nil, fmt.Errorf("the response has %d results for %d ACLs", len(resp.Results), len(added))
	}
	return lists.Map(resp.Results, func(r kmsg.CreateACLsResponseResult) error { return Err(r.ErrorCode, r.ErrorMessage) }), nil
}

// matchingACLs returns the ACLs that DeleteACLs would delete.
func (c Client) matchingACLs(ctx context.Context, filters []acl.Filter) ([]acl.Rule, error) {
	all, err := c.ACLs(ctx)
	return lists.Filter(all, func(rule acl.Rule) bool {
		return slices.ContainsFunc(filters, func(f acl.Filter) bool { return f.Matches(rule) })
	}), err
}

// DeleteACLs deletes the ACLs that match any filter, and returns them.
func (c Client) DeleteACLs(ctx context.Context, filters ...acl.Filter) (deleted []acl.Rule, errs []error, _ error) {
	if c.DryRun {
		err := c.checkACLs(ctx, nil)
		if err == nil {
			deleted, err = c.matchingACLs(ctx, filters)
		}
		return deleted, make([]error, len(filters)), err
	}
	req := kmsg.NewPtrDeleteACLsRequest()
	req.Filters = lists.Map(filters, acl.Filter.Deletion)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range resp.Results {
		deleted, errs = append(deleted, lists.Map(r.MatchingACLs, acl.Deleted)...), append(errs, Err(r.ErrorCode, r.ErrorMessage))
	}
	return deleted, errs, nil
}

// checkACLs is a dry run: it returns the error with which the cluster would refuse to create the
// ACLs. With an empty list, it checks a deletion instead.
func (c Client) checkACLs(ctx context.Context, added []acl.Rule) error {
	resp, err := kafkaapi.CheckRules(added).RequestWith(ctx, c)
	switch {
	case err != nil:
		return err
	case len(resp.Results) == 0: // the broker does not support this dry run, so check the permission only
		return c.MayAlter(ctx)
	}
	return Err(resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage)
}

// MayAlter returns an error unless the user has ALTER on the cluster.
func (c Client) MayAlter(ctx context.Context) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, c)
	switch {
	case err != nil:
		return err
	case resp.ErrorCode == 0 && resp.ClusterAuthorizedOperations&(1<<acl.Alter) == 0:
		return &Error{kerr.ClusterAuthorizationFailed.Code, "the user lacks the permission ALTER on the cluster"}
	}
	return Err(resp.ErrorCode, resp.ErrorMessage)
}

// Denied reports whether access control has refused a request.
func Denied(err error) bool {
	return errors.Is(err, kerr.ClusterAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) ||
		errors.Is(err, kerr.GroupAuthorizationFailed)
}

// Quota has the limits of a user, a client ID, both, or an IP address.
type Quota struct {
	Entity metadata.QuotaEntity
	Limits map[string]float64
}

// QuotaChange sets and removes limits of an entity.
type QuotaChange struct {
	Entity metadata.QuotaEntity
	Limits []LimitChange
}

// LimitChange sets or removes one limit.
type LimitChange = kmsg.AlterClientQuotasRequestEntryOp

// Entity returns the entity with these names. The name * stands for each user, client ID or address
// without a quota of its own, and "" leaves that part out.
func Entity(user, clientID, ip string) metadata.QuotaEntity {
	part := func(name string) metadata.QuotaPart {
		if name == "*" {
			return metadata.QuotaPart{Default: true}
		}
		return metadata.QuotaPart{Name: name}
	}
	return metadata.QuotaEntity{User: part(user), ClientID: part(clientID), IP: part(ip)}
}

// View returns the quota with the names that [Entity] takes.
func (q Quota) View() api.QuotaView {
	name := func(p metadata.QuotaPart) string {
		if p.Default {
			return "*"
		}
		return p.Name
	}
	return api.QuotaView{User: name(q.Entity.User), Client: name(q.Entity.ClientID), IP: name(q.Entity.IP), Quotas: q.Limits}
}

// partsOf returns the parts of a quota's entity, under Kafka's names for them.
func partsOf(e *metadata.QuotaEntity) map[string]*metadata.QuotaPart {
	return map[string]*metadata.QuotaPart{"user": &e.User, "client-id": &e.ClientID, "ip": &e.IP}
}

// Quotas returns all quotas.
func (c Client) Quotas(ctx context.Context) ([]Quota, error) {
	resp, err := kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	return lists.Map(resp.Entries, func(entry kmsg.DescribeClientQuotasResponseEntry) Quota {
		q := Quota{Limits: map[string]float64{}}
		for _, part := range entry.Entity {
			if to := partsOf(&q.Entity)[part.Type]; to != nil {
				*to = metadata.QuotaPart{Name: kafka.OrEmpty(part.Name), Default: part.Name == nil}
			}
		}
		for _, v := range entry.Values {
			q.Limits[v.Key] = v.Value
		}
		return q
	}), Err(resp.ErrorCode, resp.ErrorMessage)
}

// AlterQuotas changes quotas.
func (c Client) AlterQuotas(ctx context.Context, changes ...QuotaChange) ([]error, error) {
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.ValidateOnly = c.DryRun
	for _, change := range changes {
		entry := kmsg.AlterClientQuotasRequestEntry{Ops: change.Limits}
		for _, kind := range []string{"user", "client-id", "ip"} {
			if part := partsOf(&change.Entity)[kind]; part.Default {
				entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: kind})
			} else if !part.Absent() {
				entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: kind, Name: &part.Name})
			}
		}
		req.Entries = append(req.Entries, entry)
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	return lists.Map(resp.Entries, func(e kmsg.AlterClientQuotasResponseEntry) error { return Err(e.ErrorCode, e.ErrorMessage) }), nil
}
