package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
)

// ChangeACLs adds and removes ACLs.
func (c *Controller) ChangeACLs(ctx context.Context, cmd metadata.ChangeACLs) error {
	_, err := c.runAccess(ctx, cmd, false)
	return err
}

// ChangeScramCredentials changes credentials. errs has one entry per change, nil if the change was
// accepted. A non-nil err means that no change was accepted.
func (c *Controller) ChangeScramCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) (errs []error, err error) {
	if cmd.EndConnections { // a controller of an older release would ignore the field
		if err := c.Barrier(ctx); err != nil {
			return nil, err
		}
		if err := decide.CheckEndConnections(c.Image().Level()); err != nil {
			return nil, err
		}
	}
	return c.runAccess(ctx, cmd, false)
}

// ChangeQuotas changes client quotas. errs has one entry per change, nil if the change was
// accepted. A non-nil err means that no change was accepted.
func (c *Controller) ChangeQuotas(ctx context.Context, cmd metadata.ChangeQuotas, validateOnly bool) (errs []error, err error) {
	return c.runAccess(ctx, cmd, validateOnly)
}

// ChangeTokens changes delegation tokens.
func (c *Controller) ChangeTokens(ctx context.Context, cmd metadata.ChangeTokens) error {
	if c.Image().Level() < metadata.TokenLevel { // an older release has no such command
		if err := cmp.Or(c.Barrier(ctx), c.Image().CheckTokenLevel()); err != nil {
			return err
		}
	}
	return c.do(ctx, cmd, false)
}

// runAccess runs a command that changes ACLs, credentials or quotas. It checks the cluster level
// first, because a controller of an older release does not know these commands.
func (c *Controller) runAccess(ctx context.Context, command any, validateOnly bool) ([]error, error) {
	if c.Image().Level() < decide.AccessLevel && c.Barrier(ctx) == nil && c.Image().Level() < decide.AccessLevel {
		return nil, decide.AccessUnsupported(c.Image().Level())
	}
	value, err := c.run(ctx, command, validateOnly)
	errs, _ := value.([]error)
	return errs, err
}

// ResetFirstUser sets the user's password and makes it a super user, if the cluster has no super
// user or always is set. Call it before the node serves clients, and only on a single node. A nil
// user changes nothing.
func (c *Controller) ResetFirstUser(ctx context.Context, u *formation.FirstUser, always bool, logger *slog.Logger) error {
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
