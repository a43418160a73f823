package decide

import (
	"cmp"
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// copyAccess changes ACLs or quotas, and in the same entry updates the link's list of those that it
// has copied.
func (c *linkChange) copyAccess(a *metadata.CopyAccess) error {
	if a.Base != c.link.Offset {
		return kafka.ErrInvalidUpdateVersion.With("link %s has changed meanwhile", c.link.Name)
	}
	rules, err := c.changeACLs(metadata.ChangeACLs{Remove: a.Remove, Add: a.Add, Reason: c.reason()})
	if err != nil {
		return err
	}
	quotas, err := c.changeQuotas(metadata.ChangeQuotas{Changes: a.Quotas, Reason: c.reason()})
	if err != nil {
		return err
	}
	if err := cmp.Or(quotas.Answer(c.Image).([]error)...); err != nil {
		return err
	}
	c.records = append(rules.Records, quotas.Records...)
	l := *c.link
	l.Options = map[string]string{}
	maps.Copy(l.Options, c.link.Options)
	l.Options[metadata.LinkCopiedPrefix+a.Kind] = a.Copied
	c.putLink(&l)
	return nil
}
