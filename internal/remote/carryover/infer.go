package carryover

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
)

// Infer replaces [Compare] for a backup without Settings. Its ACLs and users still show some of the
// settings that the old nodes are likely to have had.
func Infer(acls *acl.Set, hasUsers bool, c *config.Config) Differences {
	d := Differences{Carry: map[string]string{}}
	d.Notes = []string{fmt.Sprintf("the backup was written below cluster level %d, and lacks the settings from the old nodes' files: "+
		"compare those for security, compaction and the expiry of offsets yourself", compat.BackupSettings.Level)}
	require := func(evidence, name, what string) {
		if _, stated := valueOf(c, name); !stated {
			d.Missing = append(d.Missing, fmt.Sprintf("the backup has %s, but this node lacks %s: restart the nodes with it, or with %s to go without",
				evidence, what, waiver(name)))
		}
	}
	if acls.Len() > 0 {
		require("ACLs", "acl", "acl=true")
	}
	if hasUsers {
		require("users", "kafka", "authentication on a listener")
	}
	if slices.ContainsFunc(acls.DeniedPrincipals(), func(p string) bool { return strings.HasPrefix(p, acl.RolePrefix) }) {
		require("DENY ACLs for roles", config.RolesClaimKey, config.RolesClaimKey)
	}
	return d
}
