package api

import "chronik/internal/base/acl"

// UsersView is a page of the cluster's users with passwords, sorted by name.
type UsersView struct {
	Users []UserView `json:"users"`
	Total int        `json:"total"`          // the number of users on all pages
	Next  string     `json:"next,omitempty"` // pass as ?after= for the next page
	// Logins tells whether a listener of this node asks for passwords.
	Logins bool `json:"logins"`
}

// UserView is a user with a password.
type UserView struct {
	Name       string   `json:"name"`
	Mechanisms []string `json:"mechanisms"`
	Roles      []string `json:"roles,omitempty"` // the roles of which the user is a member
	// OldPassword is the mechanism whose password stayed when the other one's was changed; absent
	// if there is none.
	OldPassword string `json:"old_password,omitempty"`
	// Super marks a super user. It is missing unless the client may describe the cluster's
	// configuration.
	Super bool `json:"super,omitempty"`
}

// NewUser is a user to add.
type NewUser struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// UserChange replaces a user's password, which ends the user's sessions of the console.
type UserChange struct {
	Password string `json:"password"`
	// EndConnections also closes the user's Kafka connections on all nodes.
	EndConnections bool `json:"end_connections,omitempty"`
}

// RulesView is a page of the ACLs, sorted by resource.
type RulesView struct {
	Enabled bool       `json:"enabled"` // this node has acl=true; otherwise it ignores the ACLs
	Rules   []RuleView `json:"rules"`
	Total   int        `json:"total"` // the number of ACLs on all pages
	// SuperUsers may do everything, whatever the ACLs. They are missing unless the client may
	// describe the cluster's configuration.
	SuperUsers []string `json:"super_users,omitempty"`
}

// RuleView is an ACL.
type RuleView struct {
	Principal  string `json:"principal"`
	Permission string `json:"permission"` // allow or deny
	Operation  string `json:"operation"`  // such as read or describe-configs
	Resource   string `json:"resource"`   // topic, group, transactional-id or cluster
	Name       string `json:"name"`
	Pattern    string `json:"pattern"` // literal, or prefixed for all names that begin with name
	Host       string `json:"host"`    // an IP address, or * for all
}

// RuleOf returns the view of an ACL.
func RuleOf(r acl.Rule) RuleView {
	return RuleView{r.Principal, acl.Word(r.Permission), acl.Word(r.Operation), acl.Word(r.Resource), r.Name, acl.Word(r.Pattern), r.Host}
}

// RuleSelection names ACLs: one for each operation on each resource. A name that ends in * stands
// for all names that begin with the rest. A removal without operations removes the user's ACLs for
// all operations; without resources too, on all resources.
type RuleSelection struct {
	User string `json:"user"` // * for everyone, or Role:NAME
	// Permission is allow or deny. By default, new ACLs allow, and a removal removes both kinds.
	Permission       string   `json:"permission,omitempty"`
	Operations       []string `json:"operations,omitempty"`
	Topics           []string `json:"topics,omitempty"`
	Groups           []string `json:"groups,omitempty"`
	TransactionalIDs []string `json:"transactional_ids,omitempty"`
	Cluster          bool     `json:"cluster,omitempty"`
	Literal          bool     `json:"literal,omitempty"` // a * at the end of a name stands for itself
	Host             string   `json:"host,omitempty"`    // only clients with this IP address
}

// DecisionsView has one decision for each combination of operation and resource in the request.
type DecisionsView struct {
	Decisions []DecisionView `json:"decisions"`
}

// DecisionView tells whether a principal may run an operation, and why. The fields permission and
// pattern are empty.
type DecisionView struct {
	RuleView
	Allowed bool      `json:"allowed"`
	Reason  string    `json:"reason"`
	Rule    *RuleView `json:"rule,omitempty"`  // the ACL that decides
	Roles   []string  `json:"roles,omitempty"` // the roles whose ACLs were included
}

// DecisionOf explains why a request is allowed or denied. question describes the request, as an ACL
// whose permission is not set. a is nil if access control is off. claimed are the roles in the
// client's token.
func DecisionOf(a *acl.Authorizer, rules *acl.Set, question acl.Rule, claimed ...string) DecisionView {
	d := DecisionView{RuleView: RuleOf(question), Allowed: true, Reason: "access control is off (acl=false)"}
	d.Permission, d.Pattern, d.Roles = "", "", rules.RolesOf(question.Principal, claimed)
	if a != nil {
		var by *acl.Rule
		if d.Allowed, d.Reason, by = a.Why(rules, question, claimed...); by != nil {
			d.Rule = new(RuleOf(*by))
		}
	}
	return d
}

// QuotasView has all quotas of clients.
type QuotasView struct {
	Quotas []QuotaView `json:"quotas"`
}

// QuotaView has the quotas of a user, a client ID, both, or an IP address. The name * stands for
// every user, client or address without its own quota.
type QuotaView struct {
	User   string             `json:"user,omitempty"`
	Client string             `json:"client_id,omitempty"`
	IP     string             `json:"ip,omitempty"`
	Quotas map[string]float64 `json:"quotas"`
}

// QuotaChange sets and removes quotas of a user, a client ID, both, or an IP address. The name *
// stands for every user, client or address without its own quota.
type QuotaChange struct {
	User   string `json:"user,omitempty"`
	Client string `json:"client_id,omitempty"`
	IP     string `json:"ip,omitempty"`
	// Quotas has values by name, such as producer_byte_rate; null removes a quota.
	Quotas map[string]*float64 `json:"quotas"`
}
