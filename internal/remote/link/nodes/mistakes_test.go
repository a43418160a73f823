package nodes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/acl"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// This file has the mistakes of operators, and what a link has to say about them.

func (l *linked) sourceAddress() string {
	addrs, _ := l.source.Serves()
	return strings.TrimPrefix(addrs[0], "sasl://")
}

// newLink returns the body that creates a link.
func (l *linked) newLink(name, fields string) string {
	return fmt.Sprintf(`{"name":%q,"source":[%q]%s}`, name, l.sourceAddress(), fields)
}

func (l *linked) deleteTopic(admin *kadm.Client, topic string) {
	l.t.Helper()
	if _, err := admin.DeleteTopic(l.ctx, topic); err != nil {
		l.t.Fatal(err)
	}
}

// wantEverywhere creates the link, and expects texts from the check, the creation, the status and
// the cutover of "orders".
func (l *linked) wantEverywhere(fields string, texts ...string) {
	l.t.Helper()
	wantFindings(l.t, l.check(fields).Findings, texts...)
	wantFindings(l.t, l.target.Change(l.t, "POST /v1/links", l.newLink("old", fields)).Link.Findings, texts...)
	for _, text := range texts {
		l.awaitSaid(text)
	}
	l.awaitEnd("orders", 0, 0)
	l.done("cutover?dry_run=true", orders, texts...)
	l.done("cutover", orders, texts...)
}

func TestLinkNamesGroupsThatItDoesNotSelect(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		nodetest.CreateTopic(t, l.admin, "other", 1)
		l.commitOffset(l.admin, "audit", "other", 0)
		l.commitOffset(l.admin, "billing", "orders", 0)
		l.commitOffset(l.admin, "a-shop", "orders", 0)
		wantFindings(t, l.check(`,"scope":{"skip":["groups"]}`).Findings, "no offsets are copied")
		l.wantEverywhere(`,"topics":["orders"],"scope":{"groups":["biling","a-*"]}`, "biling matches no group", "offsets are not copied: billing")
		l.awaitSaid("topics: not selected: other")
		l.target.Change(t, "PATCH /v1/links/old", `{"topics":["*"],"scope":{"skip":["groups"]}}`)
		l.awaitSaid("no offsets are copied")
		l.awaitEnd("other", 0, 0)
		l.done("cutover", `{"topics":["other"]}`, "no offsets are copied")
	})
}

// The login has only rights on the topic. It also meets the mistakes with passwords and addresses.
func TestLinkWithALoginThatSeesNoGroups(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		source := nodetest.Start(t, append([]string{"kafka=sasl://127.0.0.1:0,127.0.0.1:0", "offsets.topic.num.partitions=1"}, controlled...)...)
		l := linkedPair(t, source, startLinkNode(t))
		setPassword := func(password string) {
			if _, err := l.admin.AlterUserSCRAMs(l.ctx, nil, []kadm.UpsertSCRAM{{User: "link", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password}}); err != nil {
				t.Fatal(err)
			}
		}
		setPassword("the first password")
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.commitOffset(l.admin, "billing", "orders", 0)
		l.changeRules(source, []acl.Rule{linkRule(acl.Allow, "link", acl.All, acl.Topic, "orders")}, nil)
		login := `,"login":{"properties":{"security.protocol":"SASL_PLAINTEXT","sasl.mechanism":"SCRAM-SHA-256","sasl.username":"link","sasl.password":"the first password"}}`

		l.wantRefusal("POST /v1/links", l.newLink("old", ""), "give --source-config")
		l.wantRefusal("POST /v1/links", l.newLink("old", strings.Replace(login, "security", "securty", 1)), "security.protocol is missing or misspelled")
		const hidden = "shows only the groups"
		wantFindings(t, l.check(login).Findings, "warning: groups|"+hidden)
		wantFindings(t, l.check(login+`,"scope":{"groups":["*"]}`).Findings, "note: groups|"+hidden)
		wantFindings(t, l.check(login+`,"scope":{"groups":["billing"]}`).Findings, "warning: groups|billing matches no group")
		l.wantEverywhere(login+`,"scope":{"skip":["acls","quotas"]}`, hidden)

		l.wantRefusal("PATCH /v1/links/old", `{"source":["127.0.0.1:1"]}`, "give --source-config again")
		setPassword("the second password")
		l.refused("back", orders, "chronik link update old --source-config")
	})
}

func TestRecopyKeepsTheOnlyCopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 5)
		l.create(`,"topic_config":{"retention.ms":"-1"}`)
		l.awaitEnd("orders", 0, 5)
		id := l.target.Image().Topic("orders").ID

		l.trim("orders", 3)
		got := l.target.Change(t, "POST /v1/links/old/resume?dry_run=true", recopyOrders).Link.Warnings
		if len(got) != 1 || !strings.Contains(got[0], "no longer has: orders-0 offsets 0 to 2") {
			t.Errorf("warnings: %q", got)
		}
		l.deleteTopic(l.admin, "orders")
		l.await("orders", 0, "the next step", func(p api.LinkedPartitionView) bool { return strings.Contains(p.Waits, "cutover TOPIC --force") })
		for _, flag := range []string{"?dry_run=true", ""} {
			l.wantRefusal("POST /v1/links/old/resume"+flag, recopyOrders, "the source has no topic of that name")
		}
		if topic := l.target.Image().Topic("orders"); topic == nil || topic.ID != id {
			t.Fatal("the copy is gone")
		}
		l.done("cutover", `{"topics":["orders"],"force":true}`)
		if got := l.committed(l.target, "orders", 5); len(got) != 5 {
			t.Errorf("the advice has kept %d of 5 records", len(got))
		}
	})
}

// Each state that waits for a command names it, and the advice for a returned topic works.
func TestLinkSaysHowToGoOn(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 2)
		l.create("")
		l.awaitEnd("orders", 0, 2)
		for _, state := range []metadata.LinkState{metadata.LinkDraining, metadata.LinkSealed} {
			l.move("orders", state)
			l.awaitSaid(string(state)+" (orders)", "chronik link cutover", "--cancel")
		}
		l.done("cutover", orders)
		l.move("orders", metadata.LinkReturning)
		l.awaitSaid("returning (orders)", "chronik link back", "--cancel")
		l.done("back", orders)
		l.awaitSaid("returned (orders)", "chronik topic delete", "--unexclude")
		l.refused("cutover", orders, "chronik link update --unexclude orders")
		l.wantRefusal("DELETE /v1/links/old", "", "delete its outdated copy")

		l.write(l.there, "orders", 0, 1)
		l.deleteTopic(kadm.NewClient(l.target.Client(t)), "orders")
		l.awaitSaid("by a deletion here", "--unexclude", "orders")
		l.target.Change(t, "PATCH /v1/links/old", `{"exclude":[]}`)
		l.awaitEnd("orders", 0, 3)
	})
}

func TestLinkDeletionSaysWhatItLoses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		for _, topic := range []string{"orders", "gone", "kept", "left"} {
			nodetest.CreateTopic(t, l.admin, topic, 1)
		}
		l.create(`,"exclude":["left"]`)
		for _, topic := range []string{"orders", "gone", "kept"} {
			l.awaitEnd(topic, 0, 0)
		}
		l.done("cutover", orders)
		l.write(l.target.Client(t), "orders", 0, 1)
		l.write(l.there, "orders", 0, 1)
		l.deleteTopic(l.admin, "gone")
		for _, flag := range []string{"?dry_run=true", ""} {
			got := l.target.Change(t, "DELETE /v1/links/old"+flag, `{"topics":true}`).Link
			if !slices.Equal(got.Topics, []string{"gone", "kept"}) || !hasAll(strings.Join(got.Warnings, "\n")+"\n",
				[]string{"only the source has these topics: left\n", "no longer has: all of topic gone\n", "grown by 1 offset since"}) {
				t.Errorf("deletion%s: %+v", flag, got)
			}
		}
		l.wantRefusal("POST /v1/links", l.newLink("old", ""), "whose records the source may lack; leave the name out")
	})
}

func TestLinksToOneSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.create("")
		l.awaitEnd("orders", 0, 0)
		l.wantRefusal("POST /v1/links", l.newLink("second", ""), "has it from link old")

		l.pause(true) // as if the link had been created a moment ago
		nodetest.CreateTopic(t, l.admin, "later", 1)
		for _, request := range []string{"POST /v1/link-check", "POST /v1/links"} {
			r := l.target.Change(t, request+"?dry_run=true", l.newLink("second", `,"topics":["later"]`))
			if r.Check != nil {
				r.Link = &api.LinkResult{Findings: r.Check.Findings}
			}
			wantFindings(t, r.Link.Findings, "warning: topics|link old selects these, too|later")
		}
	})
}

func TestLinkNeedsAllNodesToConnect(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		l := linkedPair(t, startLinkNode(t), c.Nodes[0])
		nodetest.CreateTopic(t, l.admin, "orders", 3)
		var cut atomic.Bool
		c.Stop(2)
		third := nodetest.NewNode(t, c.Configs[2], c.Disks[2])
		third.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if cut.Load() && address == l.sourceAddress() {
				return nil, errors.New("no route")
			}
			return nodetest.Dial(t)(ctx, network, address)
		}
		if err := third.Start(l.ctx); err != nil {
			t.Fatal(err)
		}
		c.Nodes[2] = third
		c.AwaitReady()
		giveLogin := func(node int) {
			if err := errors.Join(c.Disks[node].MkdirAll("/data/links"),
				vfs.ReplaceFile(c.Disks[node], "/data/links/old.properties", []byte("bootstrap.servers="+l.sourceAddress()))); err != nil {
				t.Fatal(err)
			}
		}
		giveLogin(0)
		giveLogin(1)
		const own = `,"login":{"on_nodes":true}`
		refused := func(fields, why string) {
			t.Helper()
			testkit.Eventually(t, "a check that says "+why, func() bool { // a node may be fenced for a moment
				r := l.check(fields)
				return !r.Possible && slices.ContainsFunc(r.Findings, func(f api.LinkFinding) bool { return hasAll(f.Text, []string{"node 3 cannot connect", why}) })
			})
			testkit.Eventually(t, "a refusal that says "+why, func() bool {
				status, text := l.target.Request(t, "POST /v1/links?dry_run=true", l.newLink("old", fields))
				return status == 400 && strings.Contains(text, why)
			})
		}
		refused(own, "lacks the login")
		cut.Store(true)
		refused("", "no route")
		cut.Store(false)
		giveLogin(2)
		l.create(own)

		// The partitions of a node that has never connected say why they wait.
		l.awaitEnd("orders", 2, 0)
		for _, disk := range c.Disks {
			if err := disk.Remove("/data/links/old.properties"); err != nil {
				t.Fatal(err)
			}
		}
		l.target.Change(t, "PATCH /v1/links/old", `{"bytes_per_second":1000000}`)
		l.await("orders", 0, "the cause", func(p api.LinkedPartitionView) bool { return strings.Contains(p.Waits, "lacks the login") })
	})
}
