package nodes

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// linkRule returns a rule; a name that ends with * after other letters is a prefix.
func linkRule(p acl.Permission, user string, o acl.Operation, resource acl.Resource, name string) acl.Rule {
	r := acl.Rule{Resource: resource, Pattern: acl.Literal, Name: name, Principal: "User:" + user, Host: acl.Any, Operation: o, Permission: p}
	if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" {
		r.Pattern, r.Name = acl.Prefixed, prefix
	}
	return r
}

func (l *linked) changeRules(n *nodetest.Node, add, remove []acl.Rule) {
	l.t.Helper()
	if err := n.Controller.ChangeACLs(l.ctx, metadata.ChangeACLs{Add: add, Remove: remove}); err != nil {
		l.t.Fatal(err)
	}
}

func (l *linked) awaitRules(want ...acl.Rule) {
	l.t.Helper()
	var got []acl.Rule
	slices.SortFunc(want, acl.Compare)
	defer func() {
		if !slices.Equal(got, want) {
			l.t.Logf("rules\n%v, want\n%v", got, want)
		}
	}()
	testkit.Eventually(l.t, "the rules", func() bool {
		got = slices.SortedFunc(l.target.Image().ACLs().Rules(), acl.Compare)
		return slices.Equal(got, want)
	})
}

func TestLinkCopiesRulesIntoAClusterInUse(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, controlled...), startLinkNode(t, controlled...))
		here := kadm.NewClient(l.target.Client(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, l.admin, "other", 1)
		nodetest.CreateTopic(t, here, "own", 1)
		l.commitOffset(here, "local", "own", 0)
		l.commitOffset(l.admin, "billing", "orders", 0)
		write, prefix := linkRule(acl.Allow, "shop", acl.Write, acl.Topic, "orders"), linkRule(acl.Allow, "shop", acl.Write, acl.TransactionalID, "shop-*")
		revoked, removed := linkRule(acl.Allow, "gone", acl.Read, acl.Topic, "ord*"), linkRule(acl.Allow, "unwanted", acl.Read, acl.Topic, "orders")
		own, both := linkRule(acl.Allow, "local", acl.Read, acl.Topic, "orders"), linkRule(acl.Allow, "both", acl.Read, acl.Topic, "orders")
		l.changeRules(l.target, []acl.Rule{own, both}, nil)
		l.changeRules(l.source, []acl.Rule{write, prefix, revoked, removed, both,
			linkRule(acl.Deny, "local", acl.Write, acl.Topic, "*"), linkRule(acl.Allow, "billing", acl.Read, acl.Group, "*"),
			linkRule(acl.Allow, "admin", acl.Alter, acl.Cluster, acl.ClusterName), linkRule(acl.Deny, "local", acl.All, acl.Topic, "own"),
		}, nil)
		l.create("")
		stay := []acl.Rule{own, both, write, prefix, linkRule(acl.Allow, "billing", acl.Read, acl.Group, "billing"),
			linkRule(acl.Deny, "local", acl.Write, acl.Topic, "orders"), linkRule(acl.Deny, "local", acl.Write, acl.Topic, "other")}
		l.awaitRules(append(stay, revoked, removed)...)
		l.awaitSaid("own clients", "User:admin ALTER on the cluster")
		l.awaitSaid("own topics", "ALL on topic own")

		l.changeRules(l.target, nil, []acl.Rule{removed})
		l.changeRules(l.source, nil, []acl.Rule{revoked, both})
		l.awaitRules(stay...)

		// A fence, and then an operator who locks everybody out of the source.
		l.move("orders", metadata.LinkDraining)
		l.changeRules(l.source, []acl.Rule{linkRule(acl.Allow, "*", acl.All, acl.Topic, "orders"), linkRule(acl.Deny, "*", acl.Write, acl.Topic, "orders")}, nil)
		l.lastCopy()
		if err := l.open("orders"); err != nil {
			t.Fatal(err)
		}
		l.changeRules(l.source, []acl.Rule{linkRule(acl.Deny, "shop", acl.All, acl.Topic, "o*")}, []acl.Rule{write, prefix})
		l.awaitSaid("were removed at the source", "User:shop WRITE on topic orders")
		l.awaitRules(append(stay, linkRule(acl.Deny, "shop", acl.All, acl.Topic, "other"))...)
	})
}

// Where all is allowed that no rule covers, a rule for many names would lock own clients out.
func TestLinkSparesOwnClientsWithoutRules(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, controlled...), startLinkNode(t, openSource...))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, kadm.NewClient(l.target.Client(t)), "own", 1)
		l.commitOffset(l.admin, "billing", "orders", 0)
		one := linkRule(acl.Allow, "shop", acl.Write, acl.TransactionalID, "shop")
		l.changeRules(l.source, []acl.Rule{one, linkRule(acl.Allow, "shop", acl.Write, acl.TransactionalID, "s*"), linkRule(acl.Allow, "billing", acl.Read, acl.Group, "*")}, nil)
		l.create("")
		l.awaitRules(one, linkRule(acl.Allow, "billing", acl.Read, acl.Group, "billing"))
		l.awaitSaid("own clients", "User:shop WRITE")
	})
}

func TestLinkDoesNotCopyAFenceForManyTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, controlled...), startLinkNode(t, controlled...))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		stay := []acl.Rule{linkRule(acl.Allow, "shop", acl.Write, acl.Topic, "*"), linkRule(acl.Allow, "*", acl.Read, acl.Topic, "*")}
		l.changeRules(l.source, append([]acl.Rule{linkRule(acl.Deny, "*", acl.Write, acl.Topic, "*"),
			linkRule(acl.Deny, "*", acl.Write, acl.Topic, "ord*"), linkRule(acl.Allow, "*", acl.All, acl.Topic, "ord*")}, stay...), nil)
		l.create("")
		l.awaitEnd("orders", 0, 0)
		l.awaitRules(stay...)
		l.awaitSaid("look like the fence")
		l.done("cutover", orders)
		l.awaitRules(stay...)
	})
}

// A node without the key acl refuses to start in a cluster that has rules.
func TestLinkCopiesRulesOnlyWhereNodesCanStartWithThem(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, controlled...), startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		rules := []acl.Rule{linkRule(acl.Allow, "shop", acl.All, acl.Topic, "*"), linkRule(acl.Allow, "admin", acl.Alter, acl.Cluster, acl.ClusterName)}
		l.changeRules(l.source, rules, nil)
		l.create("")
		l.awaitSaid("lack the key acl")
		l.awaitRules()

		l.target = startLinkNode(t, "acl=false")
		l.create("")
		l.awaitRules(rules...)
	})
}

func (l *linked) setQuota(n *nodetest.Node, e metadata.QuotaEntity, value *float64) {
	l.t.Helper()
	change := metadata.QuotaChange{Entity: e, Values: map[string]*float64{metadata.ProducerByteRateQuota: value}}
	if errs, err := n.Controller.ChangeQuotas(l.ctx, metadata.ChangeQuotas{Changes: []metadata.QuotaChange{change}}, false); err != nil || errs[0] != nil {
		l.t.Fatal(errs, err)
	}
}

func (l *linked) awaitQuotas(want map[string]float64) {
	l.t.Helper()
	testkit.Eventually(l.t, fmt.Sprint("the quotas ", want), func() bool {
		got := map[string]float64{}
		for e, values := range l.target.Image().Quotas().All() {
			got[e.String()] = values[metadata.ProducerByteRateQuota]
		}
		return maps.Equal(got, want)
	})
}

func quotaOfUser(name string) metadata.QuotaEntity {
	return metadata.QuotaEntity{User: metadata.QuotaPart{Name: name, Default: name == ""}}
}

func TestLinkCopiesQuotas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := newLinked(t, startLinkNode(t))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, kadm.NewClient(l.target.Client(t)), "own", 1)
		for _, user := range []string{"", "changed", "removed", "both"} {
			l.setQuota(l.source, quotaOfUser(user), new(1e6))
		}
		l.setQuota(l.target, quotaOfUser("both"), new(5e6))
		l.setQuota(l.target, quotaOfUser("own"), new(5e6))
		l.create("")
		l.awaitQuotas(map[string]float64{"user changed": 1e6, "user removed": 1e6, "user both": 5e6, "user own": 5e6})
		l.awaitSaid("another value", "producer_byte_rate=1000000 of user both")
		l.awaitSaid("defaults would apply", "default user")
		l.setQuota(l.source, quotaOfUser("changed"), new(2e6))
		l.setQuota(l.source, quotaOfUser("both"), nil)
		l.setQuota(l.source, quotaOfUser("removed"), nil)
		l.awaitQuotas(map[string]float64{"user changed": 2e6, "user both": 5e6, "user own": 5e6})
	})
}

// A migrated application creates topics under its prefix, so the ACL must stay as it is.
func TestLinkNamesCopiedRulesThatCoverLaterTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t, controlled...), startLinkNode(t, controlled...))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		wide := linkRule(acl.Allow, "reports", acl.Read, acl.Topic, "*")
		l.changeRules(l.source, []acl.Rule{wide}, nil)
		l.create(`,"topics":["orders"]`)
		l.awaitRules(wide)
		nodetest.CreateTopic(t, kadm.NewClient(l.target.Client(t)), "payroll", 1)
		l.awaitSaid("also apply to this cluster's own topics payroll", "User:reports READ")
		l.awaitRules(wide)
	})
}
