package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Access configures access control.
type Access struct {
	Control        bool     // whether ACLs are enforced
	SuperUsers     []string // principals that may do everything
	AllowUncovered bool     // everyone may use resources that no ACL covers
	AuditLog       string   // file; empty for none
	FirstUser      string   // a super user that a new cluster is formed with; empty for none
	FirstPassword  string   // the file with that user's password; empty for other sources
}

// OmitsACL reports whether access control is off because no setting mentions it.
func (c *Config) OmitsACL() bool {
	_, given := c.set["acl"]
	return !given && !c.Access.Control
}

func userName(name string) error {
	if strings.ContainsFunc(name, unicode.IsControl) || !utf8.ValidString(name) || len(name) > 1024 || strings.HasPrefix(name, "User:") {
		return fmt.Errorf("%.100q is not a user name: want up to 1024 bytes, without the prefix User", name)
	}
	if name == "*" || strings.Contains(name, ";") { // the list of super users could not name it
		return fmt.Errorf("%.100q cannot be a super user: want a name without semicolons, and not *", name)
	}
	return nil
}

// AuthorizeReadsKey is the key that makes reading over HTTP subject to ACLs.
const AuthorizeReadsKey = "http.reads.authorize"

// standardAuthorizer is Apache Kafka's authorizer, whose behaviour chronik implements. Until Kafka
// 4 it had other names.
const standardAuthorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"

var formerAuthorizers = []string{"kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"}

// accessKeys configure access control.
var accessKeys = []Key{
	boolean("acl", false, func(c *Config) *bool { return &c.Access.Control },
		"Whether clients need permissions, which chronik acl and kafka-acls grant. If false, every client has full access. "+
			"A node that ran with access control, or whose cluster has ACLs, starts only if this key is set.").own(),
	{Name: "authorizer.class.name", Type: String, Valid: standardAuthorizer, Doc: "Apache Kafka's key for acl=true.", set: func(c *Config, value string) error {
		if value != "" && value != standardAuthorizer && !slices.Contains(formerAuthorizers, value) {
			return fmt.Errorf("%s is not supported: there are no plug-ins; use acl=true or %s", value, standardAuthorizer)
		}
		c.Access.Control = c.Access.Control || value != ""
		return nil
	}},
	{Name: "super.users", Type: String, Valid: "User:NAME;...", Dynamic: true, Level: 5,
		Doc: "The principals that may do everything, separated by semicolons. Those in the configuration of a node are " +
			"added to those that the cluster has (chronik acl super), and are the way back if none of them can log in.",
		set: func(c *Config, value string) error {
			c.Access.SuperUsers = nil
			for user := range strings.SplitSeq(value, ";") {
				if user = strings.TrimSpace(user); user == "" {
					continue
				}
				if kind, name, ok := strings.Cut(user, ":"); !ok || kind == "" || name == "" || name == "*" {
					return fmt.Errorf("%q is not a principal such as User:alice", user)
				}
				if !slices.Contains(c.Access.SuperUsers, user) {
					c.Access.SuperUsers = append(c.Access.SuperUsers, user)
				}
			}
			return nil
		}},
	text("first.user", "", func(c *Config) *string { return &c.Access.FirstUser }, userName,
		"The first user of a new cluster. "+
			"It can log in with a password and do everything, from the cluster's first moment on. "+
			"Later starts ignore it, unless a single node has no super user. Set it on all voters.").flag("first-user"),
	text("first.user.password.file", "", func(c *Config) *string { return &c.Access.FirstPassword }, nil,
		"The file whose first line is the password of first.user. "+
			"Without it, the password is the value of CHRONIK_NEW_PASSWORD, or the first line of standard input. "+
			"Only the voter with the lowest ID reads it, when it forms the cluster.").flag("first-user-password-file"),
	boolean("allow.everyone.if.no.acl.found", false, func(c *Config) *bool { return &c.Access.AllowUncovered },
		"Whether every client may use a resource, such as a topic, as long as no ACL applies to it. "+
			"The delegation tokens of other users always need an ACL."),
	text("audit.log", "", func(c *Config) *string { return &c.Access.AuditLog }, nil,
		"The file for the audit log: refused requests, failed logins and changes, as JSON lines. Empty for none.").own(),
}
