package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/controller/decide"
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

// addTo adds the user to a formation. A nil user changes nothing.
func (u *FirstUser) addTo(formation *pb.ClusterFormed) error {
	if u == nil {
		return nil
	}
	if at := compat.Level(formation.GetLevel()); at < decide.SuperUsersLevel {
		return fmt.Errorf("a cluster can be formed with the user %s from level %d on, and this one would be at level %d", u.Name, decide.SuperUsersLevel, at)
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

// in reports whether a formation has the user.
func (u *FirstUser) in(formation *pb.ClusterFormed) bool {
	return u == nil || formation.GetSuperUsers() == "User:"+u.Name
}

// formedWith reports whether a node is a voter of the formation, with the same data directory.
func formedWith(formation *pb.ClusterFormed, node peer.Identity) bool {
	return slices.ContainsFunc(formation.GetVoters(), func(v *pb.Voter) bool {
		return v.GetId() == int32(node.Broker) && bytes.Equal(v.GetDirectory(), node.Directory[:])
	})
}

// firstUsers adds the first users to a formation that is sent to one of its voters. It needs the
// first image, because the users may have changed since. With a later image it returns true, and
// the voter must join like any other node.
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

// Reset sets the user's password and makes it a super user, if the cluster has no super user or
// always is set. Call it before the node serves clients, and only on a single node. A nil user
// changes nothing.
func (u *FirstUser) Reset(ctx context.Context, c *Controller, always bool, logger *slog.Logger) error {
	who := c.Image().ACLs().SuperUsers()
	if u == nil || len(who) > 0 && !always {
		return nil
	}
	credentials, err := u.Credentials()
	if err != nil {
		return err
	}
	reason := "first user " + u.Name
	errs, err := c.ChangeScramCredentials(ctx, metadata.ChangeScramCredentials{Changes: credentials, Reason: reason})
	if err = errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("set the password of %s: %w", u.Name, err)
	}
	if principal := "User:" + u.Name; !slices.Contains(who, principal) {
		list := strings.Join(append(who, principal), ";")
		err = c.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
			Values: map[string]*string{metadata.SuperUsersKey: &list}, Reason: reason}, false)
	}
	if err != nil {
		return fmt.Errorf("make %s a super user: %w", u.Name, err)
	}
	logger.Warn("the password of the first user was set, and it may do everything", "user", u.Name)
	return nil
}
