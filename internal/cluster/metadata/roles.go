package metadata

import "chronik/internal/base/acl"

// RoleResource is the resource type that lists the members of a role. The resource's name is the
// role, its keys are principals, and its values are empty. Snapshots, backups and a second region
// thus copy roles like any configuration. [Image.ACLs] has the index by principal.
const RoleResource ResourceType = 101

// membersOnlyIn returns the members that one configuration of a role has, and the other lacks.
func membersOnlyIn(role string, one, other map[string]string) (members []acl.Member) {
	for principal := range one { // the order does not matter to acl.Set
		if _, both := other[principal]; !both {
			members = append(members, acl.Member{Role: role, Principal: principal})
		}
	}
	return members
}

// findMembers indexes the members of all roles after a snapshot was read.
func (img *Image) findMembers() {
	var all []acl.Member
	for r := range img.ConfiguredResources() {
		if r.Type == RoleResource {
			all = append(all, membersOnlyIn(r.Name, img.Config(r), nil)...)
		}
	}
	img.acls = img.acls.WithMembers(all, nil)
}
