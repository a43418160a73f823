package decide

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// parseAccess parses the commands acls (a rule per line, with + or -), users (name, mechanism,
// iterations, and perhaps a key) and quotas (entity, key=value or key).
func parseAccess(t *testing.T, d *datadriven.TestData) any {
	var acls metadata.ChangeACLs
	users := metadata.ChangeScramCredentials{EndConnections: d.HasArg("end-connections")}
	var quotas metadata.ChangeQuotas
	for line := range strings.Lines(d.Input) {
		f := strings.Fields(line)
		switch d.Cmd {
		case "acls": // + allow User:a read topic:literal:name HOST
			of := strings.SplitN(f[4], ":", 3)
			r := acl.Rule{Principal: f[2], Name: of[2], Host: f[5]}
			for i, err := range []error{r.Permission.UnmarshalText([]byte(f[1])), r.Operation.UnmarshalText([]byte(f[3])), r.Resource.UnmarshalText([]byte(of[0])),
				r.Pattern.UnmarshalText([]byte(of[1]))} {
				if err != nil {
					t.Fatalf("%s: %d: %v", d.Pos, i, err)
				}
			}
			if f[0] == "+" {
				acls.Add = append(acls.Add, r)
			} else {
				acls.Remove = append(acls.Remove, r)
			}
		case "users":
			c := metadata.ScramChange{User: metadata.ScramUser{Name: strings.Trim(f[0], `"`), Mechanism: f[1]}}
			if n := number(t, f[2]); n != 0 {
				c.Credential = metadata.ScramCredential{Salt: []byte("s"), StoredKey: []byte("k"), ServerKey: []byte("v"), Iterations: int32(n)}
			}
			if len(f) > 3 {
				c.Credential.StoredKey = []byte(f[3])
			}
			users.Changes = append(users.Changes, c)
		case "quotas":
			c := metadata.QuotaChange{Values: map[string]*float64{}}
			for _, field := range f {
				key, value, set := strings.Cut(field, "=")
				part := metadata.QuotaPart{Name: value, Default: value == "*"}
				if part.Default {
					part.Name = ""
				}
				switch key {
				case "user":
					c.Entity.User = part
				case "client-id":
					c.Entity.ClientID = part
				case "ip":
					c.Entity.IP = part
				default:
					if c.Values[key] = nil; set {
						var v float64
						if _, err := fmt.Sscan(value, &v); err != nil {
							t.Fatalf("%s: %v", d.Pos, err)
						}
						c.Values[key] = &v
					}
				}
			}
			quotas.Changes = append(quotas.Changes, c)
		}
	}
	return map[string]any{"acls": acls, "users": users, "quotas": quotas}[d.Cmd]
}

func accessLine(r *pb.Record) string {
	switch k := r.GetKind().(type) {
	case *pb.Record_AclsChanged:
		line := "acls-changed"
		for sign, messages := range map[string][]*pb.AclRule{"-": k.AclsChanged.GetRemoved(), "+": k.AclsChanged.GetAdded()} {
			rules, err := metadata.ACLsOf(messages)
			if err != nil {
				return err.Error()
			}
			for _, r := range rules {
				if sign == "-" {
					line = strings.Replace(line, "changed", fmt.Sprintf("changed\n  - %s", r), 1)
				} else {
					line += fmt.Sprintf("\n  + %s", r)
				}
			}
		}
		return line
	case *pb.Record_ScramCredentialChanged:
		c := k.ScramCredentialChanged.GetCredential()
		user, _ := metadata.ScramOf(c)
		line := fmt.Sprintf("scram-credential-changed %s %s iterations=%d",
			user.Name, user.Mechanism, c.GetIterations())
		if c.GetGeneration() > 0 {
			line += fmt.Sprintf(" generation=%d", c.GetGeneration())
		}
		return line
	case *pb.Record_QuotaChanged:
		e, _ := metadata.QuotaOf(k.QuotaChanged)
		line := fmt.Sprintf("quota-changed %s:", e)
		for _, v := range k.QuotaChanged.GetSet() {
			line += fmt.Sprintf(" %s=%v", v.GetKey(), v.GetValue())
		}
		for _, key := range k.QuotaChanged.GetRemoved() {
			line += " -" + key
		}
		return line
	}
	return fmt.Sprintf("%v", r)
}
