package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
)

// Copies in dead letters show a topic's records to the readers of the dead-letter topic. A node
// checks the permissions of whoever turns them on, but no source says who that was. So the link
// checks the result instead: nobody may get records here that the source does not give them.

// copyCheck decides for which share groups the link turns on copies.
type copyCheck struct {
	*Copier
	theirs      func() ([]acl.Rule, error) // the source's ACLs
	left, noted finding.Tally
}

// dropLeakingCopies removes config.DeadLetterCopyKey from the keys of a group, unless it passes
// the check.
func (c copyCheck) dropLeakingCopies(g *source.Group, want map[string]string) {
	cfg, img := c.Config.Load(), c.Store.Image()
	there := cfg.ResolveShareGroup(want)
	if !cfg.Access.Control || !there.CopyRecord || there.DeadLetterTopic == "" {
		return
	}
	letters := there.DeadLetterTopic
	here := cfg.ResolveShareGroup(img.Config(metadata.Resource{Type: metadata.GroupResource, Name: g.ID}))
	copying := here.CopyRecord && here.DeadLetterTopic == letters
	if copying && NewOwnership(img, c.Link, nil).moved { // migrated clients may rely on the copies
		return
	}
	read := slices.Concat(g.Offsets, g.Unstarted)
	topics := lists.Set(lists.Map(read, func(o source.Offset) string { return o.Topic }))
	outsiders := lists.Filter(readersOf(img.ACLs(), letters), func(who acl.Request) bool {
		denied := func(topic string) bool { return !c.mayRead(img.ACLs(), who, topic) }
		return c.mayRead(img.ACLs(), who, letters) && slices.ContainsFunc(topics, denied)
	})
	if len(outsiders) == 0 {
		return
	}
	const exposure = "%s may read the dead-letter topic %s, but not all topics of the group"
	added := c.unknownAtSource(outsiders, letters)
	if len(added) == 0 {
		c.noted.Add(fmt.Sprintf(exposure+"; they get copies of failed records, since they may read it as at the source",
			principalsOf(outsiders), letters), g.ID)
		return
	}
	delete(want, config.DeadLetterCopyKey)
	if !copying {
		const advice = "; change the ACLs, or set it with `chronik group config`"
		c.left.Add(fmt.Sprintf("%s is not copied, because "+exposure+advice,
			config.DeadLetterCopyKey, principalsOf(added), letters), g.ID)
	}
}

// unknownAtSource returns the readers who are not known to read a topic at the source too.
func (c copyCheck) unknownAtSource(readers []acl.Request, topic string) []acl.Request {
	rules, err := c.theirs()
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		return nil
	case err != nil:
		return readers
	}
	valid := lists.Filter(rules, func(r acl.Rule) bool { return r.Check() == nil })
	theirs := new(acl.Set).With(valid, nil)
	return lists.Filter(readers, func(who acl.Request) bool { return !c.mayRead(theirs, who, topic) })
}

// mayRead decides with this node's settings, also for the source's ACLs.
func (c copyCheck) mayRead(acls *acl.Set, who acl.Request, topic string) bool {
	access := c.Config.Load().Access
	who.Operation, who.Resource, who.Name = acl.Read, acl.Topic, topic
	by := acl.Authorizer{AllowUncovered: access.AllowUncovered}
	return slices.Contains(access.SuperUsers, who.Principal) || by.Allows(acls, who)
}

// readersOf returns a client for each ACL that may let one read a topic, and one that no ACL names.
func readersOf(acls *acl.Set, topic string) []acl.Request {
	readers := []acl.Request{{Principal: acl.AnyPrincipal, Host: acl.Any}}
	for r := range acls.Rules() {
		if r.Resource != acl.Topic || r.Permission != acl.Allow || len(source.Covered(r, []string{topic})) == 0 {
			continue
		}
		who := acl.Request{Principal: r.Principal, Host: r.Host}
		if role, ok := strings.CutPrefix(r.Principal, acl.RolePrefix); ok {
			who.Principal, who.Roles = acl.AnyPrincipal, []string{role}
		}
		readers = append(readers, who)
	}
	return readers
}

func principalsOf(readers []acl.Request) string {
	return finding.SomeOf(lists.Map(readers, func(who acl.Request) string {
		if len(who.Roles) > 0 {
			return acl.RolePrefix + who.Roles[0]
		}
		return who.Principal
	}))
}
