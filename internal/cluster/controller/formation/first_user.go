package formation

import (
	"bytes"
	"fmt"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// FirstUser is the user that a new cluster is formed with. It is a super user from the first record
// on, so that enabling ACLs cannot lock everybody out.
type FirstUser struct {
	Name string
	// Credentials returns the user's credentials. Only the node that forms the cluster calls it.
	Credentials func() ([]metadata.ScramChange, error)
}

// addTo adds the user to the record that forms a cluster. A nil user changes nothing.
func (u *FirstUser) addTo(formation *pb.ClusterFormed) error {
	if u == nil {
		return nil
	}
	if at := compat.Level(formation.GetLevel()); !at.Has(compat.SuperUsers) {
		return fmt.Errorf("a cluster can be formed with the user %s from level %d on, and this one would be at level %d", u.Name, compat.SuperUsers.Level, at)
	}
	credentials, err := u.Credentials()
	if err != nil {
		return fmt.Errorf("form the cluster with the user %s: %w", u.Name, err)
	}
	for _, c := range credentials {
		formation.Users = append(formation.Users, metadata.ScramMessage(c.User, c.Credential))
	}
	formation.SuperUsers = "User:" + u.Name
	return nil
}

// in reports whether the record that formed the cluster includes this user. It returns true for a
// nil user.
func (u *FirstUser) in(formation *pb.ClusterFormed) bool {
	return u == nil || formation.GetSuperUsers() == "User:"+u.Name
}

// formedWith reports whether a node, with its current data directory, is one of the voters that
// formed the cluster.
func formedWith(formation *pb.ClusterFormed, node peer.Identity) bool {
	return slices.ContainsFunc(formation.GetVoters(), func(v *pb.Voter) bool {
		return v.GetId() == int32(node.Broker) && bytes.Equal(v.GetDirectory(), node.Directory[:])
	})
}

// firstUsers adds the cluster's initial users to a formation record that is sent to one of the
// founding voters. Only the cluster's first image shows these users, because they may have changed
// since. If img is a later image, firstUsers returns true, and the voter must join like any other
// node.
func firstUsers(img *metadata.Image, formation *pb.ClusterFormed) (missing bool) {
	if !img.FormedWithUsers() {
		return false
	}
	if img.Offset() > 1 {
		return true
	}
	for u, c := range img.ScramCredentials() {
		formation.Users = append(formation.Users, metadata.ScramMessage(u, c))
	}
	formation.SuperUsers = img.Config(metadata.Resource{Type: metadata.BrokerResource})[metadata.SuperUsersKey]
	return false
}
