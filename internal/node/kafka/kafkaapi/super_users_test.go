package kafkaapi

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestSuperUsers changes the cluster's super users as kafka-configs and chronik acl super do. One
// who can log in always remains.
func TestSuperUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "acl=true")
		c.Authorizer = NewAuthorizer(c.Static)
		password := func(user, mechanism string, iterations int32) error {
			credential := metadata.ScramCredential{Salt: []byte("s"), StoredKey: []byte("k"), ServerKey: []byte("v"), Iterations: iterations}
			errs, err := c.Store.ChangeScramCredentials(t.Context(), metadata.ChangeScramCredentials{Changes: []metadata.ScramChange{{
				User: metadata.ScramUser{Name: user, Mechanism: mechanism}, Credential: credential}}})
			if err != nil {
				t.Fatal(err)
			}
			return errs[0]
		}
		alter := func(as, operation string, want error, text string) {
			t.Helper()
			c.conn.Principal = as
			code, message := c.alter(1, false, brokerResource, "", operation)
			if code != kafka.CodeOf(want) || !strings.Contains(message, text) {
				t.Errorf("%s as %s: %s %q, want %s %q", operation, as, codeName(code), message, codeName(kafka.CodeOf(want)), text)
			}
		}
		are := func(want ...string) {
			t.Helper()
			if got := c.Store.Image().ACLs().SuperUsers(); !slices.Equal(got, want) {
				t.Errorf("the super users are %v, want %v", got, want)
			}
		}

		// A user who may change configurations must not become a super user that way.
		if err := c.Store.ChangeACLs(t.Context(), metadata.ChangeACLs{Add: []acl.Rule{{Resource: acl.Cluster, Pattern: acl.Literal, Name: acl.ClusterName, Principal: "User:eve", Host: acl.Any,
			Operation: acl.AlterConfigs, Permission: acl.Allow}}}); err != nil {
			t.Fatal(err)
		}
		alter("User:eve", "super.users=User:eve", kafka.ErrClusterAuthorizationFailed, "ALTER")
		are()

		c.Authorizer.SuperUsers["User:root"] = true // as if another node's configuration had it
		alter("User:root", "super.users=admin", kafka.ErrInvalidRequest, "User:alice")
		alter("User:root", "super.users=User:admin", nil, "")
		if err := password("admin", metadata.ScramSHA256, 4096); err != nil {
			t.Fatal(err)
		}
		alter("User:admin", "+super.users=User:CN=ops,O=Example;User:bob", nil, "")
		are("User:CN=ops,O=Example", "User:admin", "User:bob")
		if code, _ := c.alter(1, false, brokerResource, "1", "super.users=User:eve"); code != kafka.ErrInvalidRequest.Code {
			t.Errorf("for one broker: %s", codeName(code))
		}

		// Of the others, nobody is known to be able to log in, unless one of them asks.
		alter("User:admin", "-super.users=User:admin", kafka.ErrPolicyViolation, "do this as one of them")
		alter("User:admin", "!super.users", kafka.ErrPolicyViolation, "needs a super user")
		if err := password("admin", metadata.ScramSHA256, 0); kafka.CodeOf(err) != kafka.ErrPolicyViolation.Code {
			t.Errorf("delete the only password: %v", err)
		}
		alter("User:CN=ops,O=Example", "-super.users=User:admin;User:bob", nil, "")
		are("User:CN=ops,O=Example")
		if err := password("admin", metadata.ScramSHA256, 0); err != nil {
			t.Errorf("delete the password of another user: %v", err)
		}

		// A request of an old client that replaces all values does not mean the super users.
		replace := kmsg.NewPtrAlterConfigsRequest()
		value := "2"
		replace.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: brokerResource, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "log.cleaner.threads", Value: &value}}}}
		if r := call[*kmsg.AlterConfigsResponse](c, 1, replace); r.Resources[0].ErrorCode != 0 {
			t.Errorf("AlterConfigs: %+v", r)
		}
		are("User:CN=ops,O=Example")

		c.Static.Access.SuperUsers = []string{"User:root"}
		if e := c.entry(4, brokerResource, "1", "super.users"); deref(e.Value) != "User:CN=ops,O=Example" {
			t.Errorf("described as %s", deref(e.Value))
		}
		alter("User:CN=ops,O=Example", "!super.users", nil, "")
		are()
	})
}
