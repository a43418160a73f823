package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/shell"
	"chronik/internal/node/admin"
)

// needs lists the permissions that a command needs on each type of resource, spelled as for
// `chronik acl`. The list is necessary because most of Kafka's errors name only the resource type.
type needs struct {
	topic, group, txn, cluster string // the operation needed on each type of resource; describe by default

	args  acl.Resource // the type of resource that the arguments name
	first bool         // only the first argument names a resource
}

// commandNeeds is keyed by command path. A subcommand without an entry uses that of its parent.
var commandNeeds = map[string]needs{
	"produce":              {topic: "write", args: acl.Topic, first: true},
	"consume":              {topic: "read", group: "read", args: acl.Topic},
	"topic create":         {topic: "create", args: acl.Topic},
	"topic delete":         {topic: "delete", args: acl.Topic},
	"topic describe":       {topic: "describe,describe-configs", args: acl.Topic},
	"topic alter":          {topic: "alter,alter-configs", args: acl.Topic},
	"topic restore":        {topic: "read,create", args: acl.Topic},
	"topic fork":           {topic: "read,create", args: acl.Topic},
	"tier":                 {args: acl.Topic},
	"table describe":       {args: acl.Topic},
	"search":               {topic: "read", args: acl.Topic, first: true},
	"group":                {args: acl.Group},
	"group delete":         {group: "delete", args: acl.Group},
	"group reset-offsets":  {group: "read", topic: "read", args: acl.Group},
	"group skip":           {group: "read", topic: "read", args: acl.Group, first: true},
	"group copy-offsets":   {group: "read", topic: "read", args: acl.Group},
	"group delete-offsets": {group: "delete", topic: "read", args: acl.Group},
	"group remove-member":  {group: "read", args: acl.Group, first: true},
	"queue":                {topic: "read", args: acl.Group},
	"txn describe":         {args: acl.TransactionalID},
	"txn find-hanging":     {topic: "read", args: acl.Topic},
	"txn abort":            {topic: "read", txn: "write", cluster: "alter", args: acl.TransactionalID},
	"user":                 {cluster: "describe,alter"},
	"user list":            {},
	"acl":                  {cluster: "alter"},
	"acl list":             {},
	"acl why":              {cluster: "describe,describe-configs"},
	"acl super":            {cluster: "describe-configs"},
	"acl super add":        {cluster: "alter,alter-configs"},
	"acl super remove":     {cluster: "alter,alter-configs"},
	"role":                 {cluster: "alter"},
	"role list":            {},
	"quota":                {cluster: "alter-configs"},
	"quota list":           {cluster: "describe-configs"},
	"telemetry":            {cluster: "alter-configs"},
	"telemetry list":       {cluster: "describe-configs"},
	"cluster":              {cluster: "describe,alter"},
	"cluster status":       {},
	"cluster watch":        {},
	"cluster may-stop":     {},
	"apply":                {topic: "create,delete,alter,alter-configs", group: "alter-configs", cluster: "alter,alter-configs"},
	"export":               {topic: "describe,describe-configs", group: "describe-configs", cluster: "describe,describe-configs"},
	"link":                 {cluster: "describe,alter"},
	"link list":            {},
	"link status":          {},
	"verify":               {topic: "create,write,read,delete"},
	"bench":                {topic: "create,write,read,delete", group: "read"},
}

func needsOf(cmd *cobra.Command) needs {
	for ; cmd.HasParent(); cmd = cmd.Parent() {
		if n, ok := commandNeeds[strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")]; ok {
			return n
		}
	}
	return needs{}
}

// lackedPermission matches the missing permission in a node's error message.
var lackedPermission = regexp.MustCompile(`lacks the permission ([A-Z_]+) on (?:topic ([\w.-]*\w))?`)

// explainDenial completes an authorization error with the missing permissions and the next step.
func explainDenial(cmd *cobra.Command, err error) error {
	n := needsOf(cmd)
	var resource acl.Resource
	var permissions, noun, flag string
	switch {
	// A producer without WRITE on any topic fails at InitProducerId, with an error about the
	// cluster.
	case errors.Is(err, kerr.TopicAuthorizationFailed), errors.Is(err, kerr.ClusterAuthorizationFailed) && n.topic == "write":
		resource, permissions, noun = acl.Topic, n.topic, "topic"
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		resource, permissions, noun, flag = acl.Group, n.group, "group", "--group "
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		resource, permissions, noun, flag = acl.TransactionalID, n.txn, "transactional ID", "--transactional-id "
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		resource, permissions = acl.Cluster, n.cluster
	default:
		return err
	}
	permissions = cmp.Or(permissions, "describe")
	names := n.names(cmd, resource, noun)
	if step := new(admin.NeedError); errors.As(err, &step) && step.Resource == resource {
		permissions, names = step.Permission, []string{step.Name}
	}
	said := lackedPermission.FindStringSubmatch(err.Error())
	if said != nil {
		permissions = strings.ReplaceAll(strings.ToLower(said[1]), "_", "-")
		if resource == acl.Topic && said[2] != "" {
			names = said[2:]
		}
	}
	on, asked := "the cluster", "--cluster"
	if resource != acl.Cluster {
		on, asked = "each "+noun+" that it uses", flag+"NAME"
		if len(names) > 0 {
			on, asked = noun+" "+strings.Join(names, ", "), ""
			for _, name := range names {
				asked += " " + flag + shell.Word(name)
			}
		}
	}
	if said == nil {
		named := strings.NewReplacer(",", ", ", "-", "_").Replace(strings.ToUpper(permissions))
		noun := "permission"
		if strings.Contains(permissions, ",") {
			noun = "permissions"
		}
		err = fmt.Errorf("%w\nThe command needs the %s %s on %s", err, noun, named, on)
	}
	if cmd.Name() == "why" {
		return err
	}
	return fmt.Errorf("%w\n`chronik acl why %s %s %s` shows an administrator the ACL that decides", err,
		shell.Word(cmp.Or(loginUser(cmd), "USER")), permissions, strings.TrimSpace(asked))
}

// names returns the names of one type of resource from the command's arguments or flags.
func (n needs) names(cmd *cobra.Command, resource acl.Resource, flag string) []string {
	args := cmd.Flags().Args()
	switch {
	case n.args == resource && n.first:
		return args[:min(1, len(args))]
	case n.args == resource:
		return args
	case flagText(cmd, flag) != "":
		return []string{flagText(cmd, flag)}
	}
	return nil
}

// flagText returns the value of a string flag; "" if the command has none of that name.
func flagText(cmd *cobra.Command, name string) string {
	if f := cmd.Flag(name); f != nil && f.Value.Type() == "string" {
		return f.Value.String()
	}
	return ""
}

// loginUser returns the user as whom a command logs in. In the quota commands, --user means the
// user to limit instead.
func loginUser(cmd *cobra.Command) string {
	if flagText(cmd, "keytab") != "" || strings.EqualFold(flagText(cmd, "sasl-mechanism"), "GSSAPI") {
		return "" // the nodes derive the user from a Kerberos principal
	}
	for ; cmd != nil; cmd = cmd.Parent() {
		if f := cmd.PersistentFlags().Lookup("user"); f != nil {
			return f.Value.String()
		}
	}
	return ""
}
