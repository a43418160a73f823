package nodes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/testing/nodetest"
)

const withheld = config.DeadLetterCopyKey + " is not copied"

// linkedQueue links a source whose group "workers" reads "orders", and copies failed records to
// "dlq.orders".
func linkedQueue(t *testing.T, source []string, there, here []acl.Rule) *linked {
	l := linkedPair(t, startLinkNode(t, source...), startLinkNode(t, controlled...))
	nodetest.CreateTopic(t, l.admin, "orders", 1)
	nodetest.CreateTopic(t, l.admin, "refunds", 1)
	nodetest.StoreShare(t, l.source, "workers", 0, share.State{})
	nodetest.SetGroupKey(t, l.source, "workers", config.DeadLetterTopicKey, "dlq.orders")
	nodetest.SetGroupKey(t, l.source, "workers", config.DeadLetterCopyKey, "true")
	if there != nil {
		l.changeRules(l.source, there, nil)
	}
	l.changeRules(l.target, here, nil)
	l.create("")
	nodetest.AwaitGroupKey(t, l.target, "workers", config.DeadLetterTopicKey, "dlq.orders")
	return l
}

// wantCopies checks the group's setting after the link has had time to change it.
func (l *linked) wantCopies(want string) {
	l.t.Helper()
	time.Sleep(20 * time.Second)
	group := metadata.Resource{Type: metadata.GroupResource, Name: "workers"}
	if got := l.target.Image().Config(group)[config.DeadLetterCopyKey]; got != want {
		l.t.Fatalf("%s=%q, want %q", config.DeadLetterCopyKey, got, want)
	}
}

func reads(user, topic string) []acl.Rule {
	return []acl.Rule{linkRule(acl.Allow, user, acl.Read, acl.Topic, topic)}
}

func TestLinkOpensNoRecordsThroughDeadLetters(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedQueue(t, controlled, nil, reads("support", "dlq.*"))
		l.wantCopies("")
		l.awaitSaid(withheld, "User:support", "workers")
		warnings, _ := l.lastCopy("orders")
		if !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, withheld) }) {
			t.Errorf("the cutover warns of %q", warnings)
		}

		l.changeRules(l.target, reads("support", "orders"), nil)
		l.wantCopies("true")
		role := reads("", "dlq.orders")
		role[0].Principal = acl.RolePrefix + "interns"
		l.changeRules(l.target, role, nil)
		l.wantCopies("")

		// An operator's choice stays.
		nodetest.SetGroupKey(t, l.target, "workers", config.DeadLetterCopyKey, "true")
		l.wantCopies("true")
	})
}

// A service that handles dead letters needs no access to the group's topics.
func TestLinkKeepsCopiesForTheSourcesReaders(t *testing.T) {
	handler := reads("handler", "dlq.orders")
	nodetest.Sub(t, "same ACL", func(t *testing.T) {
		l := linkedQueue(t, controlled, handler, handler)
		l.wantCopies("true")
		l.awaitSaid("User:handler", "as at the source", "workers")

		// The operator shuts the source down, while migrated clients rely on the copies.
		l.move("refunds", metadata.LinkDraining)
		l.changeRules(l.source, nil, handler)
		l.wantCopies("true")
	})
	nodetest.Sub(t, "source without access control", func(t *testing.T) {
		linkedQueue(t, nil, nil, handler).wantCopies("true")
	})
}
