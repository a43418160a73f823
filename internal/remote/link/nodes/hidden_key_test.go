package nodes

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"testing"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/source"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// nullingConn replaces the value of source.AllowAllKey in responses with null, as Kafka does.
type nullingConn struct {
	net.Conn
	rest []byte // of the current response
}

func (c *nullingConn) Read(p []byte) (int, error) {
	if len(c.rest) == 0 {
		var size uint32
		if err := binary.Read(c.Conn, binary.BigEndian, &size); err != nil {
			return 0, err
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(c.Conn, frame); err != nil {
			return 0, err
		}
		frame = bytes.ReplaceAll(frame, []byte(source.AllowAllKey+"\x05true"), []byte(source.AllowAllKey+"\x00"))
		c.rest = append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...)
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// linkedToHiding links the topics orders and other of a source that lets everyone use topics
// without ACLs, but does not tell. Only other has an ACL, which is for the given user.
func linkedToHiding(t *testing.T, null bool, user string, keys ...string) *linked {
	l := linkedPair(t, startLinkNode(t, append(keys, openSource...)...), nodetest.NewNode(t, linkConfig(t), vfstest.NewMem(0)))
	rules := []acl.Rule{linkRule(acl.Allow, user, acl.All, acl.Topic, "other")}
	if null {
		l.target.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := nodetest.Dial(t)(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &nullingConn{Conn: conn}, nil
		}
	} else { // without DESCRIBE_CONFIGS
		rules = append(rules, linkRule(acl.Allow, "ANONYMOUS", acl.Alter, acl.Cluster, acl.ClusterName))
	}
	if err := l.target.Start(l.ctx); err != nil {
		t.Fatal(err)
	}
	nodetest.CreateTopic(t, l.admin, "orders", 1)
	nodetest.CreateTopic(t, l.admin, "other", 1)
	l.write(l.there, "orders", 0, 1)
	l.changeRules(l.source, rules, nil)
	l.create(`,"scope":{"skip":["acls"]}`)
	l.awaitEnd("orders", 0, 1)
	return l
}

const denyOrders = `{"topics":["orders"],"fence":"deny"}`

func TestFenceAtASourceThatHidesItsDefault(t *testing.T) {
	for _, null := range []bool{false, true} {
		nodetest.Sub(t, fmt.Sprint("null=", null), func(t *testing.T) {
			l := linkedToHiding(t, null, "ANONYMOUS")
			before := l.sourceRules()
			for _, path := range []string{"cutover?dry_run=true", "cutover"} {
				l.refused(path, orders, "does not show its "+source.AllowAllKey)
				l.refused(path, denyOrders, "including this link: the source has no ACL for them, and may have "+source.AllowAllKey+"=true")
				if l.wantState("orders", metadata.LinkFollowing); l.sourceRules() != before {
					t.Fatalf("%s has left the ACLs %s", path, l.sourceRules())
				}
			}
			// Both ways out that the refusal names work.
			l.done("cutover?dry_run=true", `{"topics":["orders"],"fence":"deny-and-allow"}`, "would add ALLOW ALL")
			l.changeRules(l.source, []acl.Rule{
				linkRule(acl.Allow, "ANONYMOUS", acl.Read, acl.Topic, "orders"), linkRule(acl.Allow, "ANONYMOUS", acl.DescribeConfigs, acl.Topic, "orders"),
			}, nil)
			l.done("cutover", denyOrders, "added DENY WRITE", "opened for writing")
		})
	}
}

// The link's login reads a topic although its ACL is for another user, so the fence cannot lock the
// link out.
func TestSuperUserFencesASourceThatHidesItsDefault(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedToHiding(t, true, "alice", "super.users=User:ANONYMOUS")
		l.refused("cutover", orders, "does not show its "+source.AllowAllKey)
		l.done("cutover", denyOrders, "locks the readers of these topics out", "opened for writing")
		if got := l.sourceRules(); got != "orders DENY WRITE, other ALLOW ALL" {
			t.Errorf("the source has the ACLs %s", got)
		}
	})
}
