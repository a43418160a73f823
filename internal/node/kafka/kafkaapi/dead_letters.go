package kafkaapi

import (
	"fmt"
	"iter"
	"net/url"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// setByEntry is a hidden entry in a group's configuration, with the host, claimed roles and
// principal of the client that configured its dead letters. See MayCopy and
// internal/node/deadletter/format-dead-letter.md.
const setByEntry = "chronik.dead.letters.set.by"

func deadLetterTopic(group map[string]string) string {
	return strings.TrimSpace(group[config.DeadLetterTopicKey])
}

// DeadLetterTopics yields the groups that name a dead-letter topic, sorted, each with that topic.
func DeadLetterTopics(img *metadata.Image) iter.Seq2[string, string] {
	return func(yield func(group, topic string) bool) {
		for r := range img.ConfiguredResources() {
			if topic := deadLetterTopic(img.Config(r)); r.Type == metadata.GroupResource && topic != "" && !yield(r.Name, topic) {
				return
			}
		}
	}
}

// deletionNotes returns a warning for each group that writes dead letters to a topic that is to be
// deleted. It names only the groups that visible accepts.
func (h *Handlers) deletionNotes(topic string, visible func(group string) bool) (notes []string) {
	effect := "keeps its dead records, and stops once they fill its window; create the topic again, or change " +
		config.DeadLetterTopicKey + " with `chronik group config`"
	if h.Config.Load().CheckDeadLetterTopic(topic, false, nil) == nil {
		effect = "loses its dead letters so far, and the next one creates the topic again"
	}
	for group, letters := range DeadLetterTopics(h.Store.Image()) {
		if letters != topic {
			continue
		}
		who := "a share group"
		if visible(group) {
			who = fmt.Sprintf("the share group %.200q", group)
		}
		notes = append(notes, "this is the dead-letter topic of "+who+", which then "+effect)
	}
	return slices.Compact(notes)
}

// checkDeadLetterTopic refuses a new dead-letter topic that would not take the group's letters.
func (c *configChange) checkDeadLetterTopic(img *metadata.Image, current, next map[string]string) error {
	name := deadLetterTopic(next)
	if name == "" || name == deadLetterTopic(current) {
		return nil
	}
	if err := c.access.check(acl.Describe, acl.Topic, name); err != nil { // the result would reveal whether the topic exists
		return err
	}
	var overrides map[string]string
	t := img.Topic(name)
	if t != nil {
		overrides = t.Config
	}
	if err := c.h.Config.Load().CheckDeadLetterTopic(name, t != nil, overrides); err != nil {
		return kafka.ErrInvalidConfig.With("group %s: %v", c.key.name, err)
	}
	return nil
}

// setBy returns who has configured the group's dead letters after the change, as the value of the
// hidden entry setByEntry; empty for nobody.
func (c *configChange) setBy(current, next map[string]string) string {
	switch {
	case deadLetterTopic(next) == "":
		return ""
	case deadLetterTopic(next) == deadLetterTopic(current) && next[config.DeadLetterCopyKey] == current[config.DeadLetterCopyKey] &&
		!c.asksForCopies():
		return current[setByEntry]
	case c.access.by == nil:
		return ""
	case len(c.access.roles) > 0:
		return c.access.host + "?" + url.Values{"role": c.access.roles}.Encode() + " " + c.access.principal
	}
	return c.access.host + " " + c.access.principal
}

// asksForCopies reports whether the request explicitly sets config.DeadLetterCopyKey. A request
// that replaces all keys does not count, since it may only repeat another user's setting.
func (c *configChange) asksForCopies() bool {
	return !c.replace && slices.ContainsFunc(c.operations, func(o configOperation) bool { return o.name == config.DeadLetterCopyKey })
}

// noteSetBy records in changes who has configured the group's dead letters (see setByEntry), and
// discards any value that the client sent for that entry.
func (c *configChange) noteSetBy(current, next map[string]string, changes map[string]*string) {
	switch by := c.setBy(current, next); by {
	case current[setByEntry]:
		delete(changes, setByEntry)
	case "":
		changes[setByEntry] = nil
	default:
		changes[setByEntry] = &by
	}
}

// MayCopy reports whether the dead letters of a group with this configuration may include copies of
// the source topic's records.
//
// Otherwise copies would bypass ACLs. A user who may configure a group and read topic "dead", but
// not "payments", could direct the group's dead letters to "dead" and read payments there. So there
// are no copies if the user who configured them may read the dead-letter topic but not the source.
// This cannot be checked when the configuration is set, because members choose their topics later.
func (h *Handlers) MayCopy(group map[string]string, source string) bool {
	origin, principal, ok := strings.Cut(group[setByEntry], " ")
	host, roles, _ := strings.Cut(origin, "?")
	claims, _ := url.ParseQuery(roles) // a node has encoded it
	a := access{by: h.Authorizer, acls: h.Store.Image().ACLs(), principal: principal, roles: claims["role"], host: host}
	if !ok || a.may(acl.Read, acl.Topic, source) {
		return true
	}
	// Unknown roles may allow reading the dead letters.
	return !slices.Contains(a.roles, acl.UnknownRoles) && !a.may(acl.Read, acl.Topic, deadLetterTopic(group))
}
