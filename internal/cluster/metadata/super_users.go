package metadata

import (
	"errors"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// SuperUsersKey is the cluster-wide broker configuration key that lists the cluster's super users.
const SuperUsersKey = "super.users"

var allBrokers = Resource{Type: BrokerResource}

// FormedWithUsers reports whether the first record of the cluster had users.
func (img *Image) FormedWithUsers() bool { return img.formedWithUsers }

// HasPassword reports whether the cluster has a credential of the principal.
func (img *Image) HasPassword(principal string) bool {
	name, isUser := strings.CutPrefix(principal, "User:")
	return isUser && slices.ContainsFunc(scramMechanisms[1:], func(mechanism string) bool {
		_, ok := img.ScramCredential(name, mechanism)
		return ok
	})
}

// findSuperUsers updates the super users in the set of ACLs after a change of the configuration.
func (img *Image) findSuperUsers() {
	img.acls = img.acls.WithSuperUsers(acl.Principals(img.Config(allBrokers)[SuperUsersKey]))
}

// firstUsers stores the users that the cluster was formed with.
func (f *fold) firstUsers(m *pb.ClusterFormed) {
	f.img.formedWithUsers = len(m.GetUsers()) > 0
	for _, u := range m.GetUsers() {
		f.img.setCredential(ScramOf(u))
	}
	if list := m.GetSuperUsers(); list != "" {
		f.img.configs = f.img.configs.with(allBrokers, &resourceConfig{values: map[string]string{SuperUsersKey: list}, offset: f.img.offset})
		f.img.findSuperUsers()
	}
}

// CheckFormation checks the first record of a cluster, which may come from another node.
func CheckFormation(m *pb.ClusterFormed) error {
	err := checkVoters(m.GetVoters())
	for _, u := range m.GetUsers() {
		err = errors.Join(err, checkScram(u))
	}
	return err
}
