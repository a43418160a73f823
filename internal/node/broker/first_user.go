package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/cluster/metadata"
)

// resetFirstUser gives the first user its password and all rights if the cluster was formed without
// a super user and still has none, or if Deps.ResetFirstUser is set. It runs before the node serves
// clients, and only on a single node.
func (b *Broker) resetFirstUser(ctx context.Context) error {
	first := b.deps.FirstUser
	who := b.controller.Image().ACLs().SuperUsers()
	if first == nil || len(who) > 0 && (b.newData || !b.deps.ResetFirstUser) {
		return nil
	}
	credentials, err := first.Credentials()
	if err != nil {
		return err
	}
	reason := "first user " + first.Name
	errs, err := b.controller.ChangeScramCredentials(ctx, metadata.ChangeScramCredentials{Changes: credentials, Reason: reason})
	if err = errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("set the password of %s: %w", first.Name, err)
	}
	if principal := "User:" + first.Name; !slices.Contains(who, principal) {
		list := strings.Join(append(who, principal), ";")
		err = b.controller.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
			Values: map[string]*string{metadata.SuperUsersKey: &list}, Reason: reason}, false)
	}
	if err != nil {
		return fmt.Errorf("make %s a super user: %w", first.Name, err)
	}
	b.log.Warn("the password of the first user was set, and it may do everything", "user", first.Name)
	return nil
}
