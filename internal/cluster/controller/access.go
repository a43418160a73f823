package controller

import (
	"cmp"
	"context"

	"chronik/internal/cluster/controller/decide"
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
