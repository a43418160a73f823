package broker_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

const tokenSecret = "the-secret-of-tokens"

// tokenCluster has the users alice, bob and eve on its second listener.
type tokenCluster struct {
	*nodetest.Cluster
	ctx context.Context
}

func newTokenCluster(t *testing.T, nodes int, set ...string) tokenCluster {
	c := tokenCluster{nodetest.NewCluster(t, nodes, append(set, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0",
		"delegation.token.secret.key="+tokenSecret, "delegation.token.expiry.check.interval.ms=20", "connection.failed.authentication.delay.ms=0")...),
		testkit.Context(t, 3*time.Minute)}
	for _, user := range []string{"alice", "bob", "eve"} {
		changes, err := auth.NewCredentials(user, "pw")
		c.is(err, nil)
		errs, err := c.Nodes[0].Controller.ChangeScramCredentials(c.ctx, metadata.ChangeScramCredentials{Changes: changes})
		c.is(errors.Join(append(errs, err)...), nil)
	}
	for _, n := range c.Nodes {
		c.is(n.Controller.Barrier(c.ctx), nil)
	}
	return c
}

func (c tokenCluster) is(got, want error) {
	c.T.Helper()
	if !errors.Is(got, want) {
		c.T.Fatalf("error %v, want %v", got, want)
	}
}

func (c tokenCluster) login(node int, who scram.Auth, opts ...kgo.Opt) *kgo.Client {
	return c.Client(append(opts, kgo.SeedBrokers(c.Nodes[node].Server.Addrs()[1].String()), kgo.SASL(who.AsSha256Mechanism()))...)
}

func (c tokenCluster) admin(node int, user string) *kadm.Client {
	return kadm.NewClient(c.login(node, scram.Auth{User: user, Pass: "pw"}))
}

func tokenLogin(t kadm.DelegationToken) scram.Auth {
	return scram.Auth{User: t.TokenID, Pass: base64.StdEncoding.EncodeToString(t.HMAC), IsToken: true}
}

// connect returns a function that sends a request, always on the same connection.
func (c tokenCluster) connect(node int, token kadm.DelegationToken) func() error {
	var dialed atomic.Bool
	seed := c.login(node, tokenLogin(token), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dialed.Swap(true) {
			return nil, errors.New("second connection")
		}
		return nodetest.Dial(c.T)(ctx, network, addr)
	})).SeedBrokers()[0]
	return func() error {
		_, err := seed.Request(c.ctx, kmsg.NewPtrApiVersionsRequest())
		return err
	}
}

func TestDelegationTokensInACluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newTokenCluster(t, 3)
		var tokens []kadm.DelegationToken
		for via := range 3 {
			token, err := c.admin(via, "alice").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
			c.is(err, nil)
			for node := range 3 {
				c.is(c.connect(node, token)(), nil)
			}
			tokens = append(tokens, token)
		}
		first := int(c.Nodes[0].Controller.Controller()) - 1
		second, third := (first+1)%3, (first+2)%3
		c.Stop(first)
		c.is(c.Nodes[second].Controller.Barrier(c.ctx), nil)
		for i, period := range []time.Duration{-time.Millisecond, 0} { // removed at once, and by the sweep
			open := c.connect(third, tokens[i])
			c.is(open(), nil)
			_, err := c.admin(second, "alice").ExpireDelegationToken(c.ctx, tokens[i].HMAC, period)
			c.is(err, nil)
			testkit.Eventually(t, "the token is removed", func() bool { return c.Nodes[third].Image().Token(tokens[i].TokenID) == nil })
			if open() == nil {
				t.Errorf("period %v: the connection outlives its token", period)
			}
		}
		expiry, err := c.admin(third, "alice").RenewDelegationToken(c.ctx, tokens[2].HMAC, time.Hour)
		c.is(err, nil)
		c.Start(first)
		c.is(c.connect(first, tokens[0])(), kerr.SaslAuthenticationFailed)
		c.is(c.connect(first, tokens[2])(), nil)
		if got := c.Nodes[first].Image().Token(tokens[2].TokenID).ExpiryMillis; got != expiry.UnixMilli() {
			t.Errorf("expiry %d after the restart, want %v", got, expiry)
		}
	})
}

func TestDelegationTokensAfterRestarts(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newTokenCluster(t, 1)
		kept, err := c.admin(0, "alice").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
		c.is(err, nil)
		removed, err := c.admin(0, "alice").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
		c.is(err, nil)
		_, err = c.admin(0, "alice").ExpireDelegationToken(c.ctx, removed.HMAC, -time.Millisecond)
		c.is(err, nil)
		c.Disks[0] = c.Disks[0].PowerLoss(rand.New(rand.NewPCG(1, 1)))
		_ = c.Nodes[0].Close(c.ctx) // its disk is gone
		c.Start(0)
		c.is(c.connect(0, kept)(), nil)
		c.is(c.connect(0, removed)(), kerr.SaslAuthenticationFailed)

		c.Stop(0)
		c.Configs[0].Delegation.Secret = ""
		c.Start(0)
		_, err = c.admin(0, "alice").CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
		c.is(err, kerr.DelegationTokenAuthDisabled)

		c.Stop(0)
		c.Configs[0].Delegation.Secret = "another"
		c.Start(0)
		c.is(c.connect(0, kept)(), kerr.SaslAuthenticationFailed)
		if list, err := c.admin(0, "alice").DescribeDelegationTokens(c.ctx); err != nil || len(list) != 1 || len(list[0].HMAC) > 0 {
			t.Errorf("with another secret: %v, %v", list, err)
		}
		_, err = c.admin(0, "alice").ExpireDelegationToken(c.ctx, kept.HMAC, -time.Millisecond)
		c.is(err, nil)
	})
}

func TestDelegationTokenRights(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		audit := filepath.Join(t.TempDir(), "audit.log")
		c := newTokenCluster(t, 1, "acl=true", "allow.everyone.if.no.acl.found=true", "audit.log="+audit)
		n, bob := c.Nodes[0], c.admin(0, "bob")
		allow := func(user, operation string, s acl.Selection) []acl.Rule {
			s.User, s.Operations, s.Permission = user, []string{operation}, acl.Allow
			rules, err := s.Rules()
			c.is(errors.Join(err, n.Controller.ChangeACLs(c.ctx, metadata.ChangeACLs{Add: rules})), nil)
			return rules
		}
		sees := func(user string, want int) {
			t.Helper()
			if list, err := c.admin(0, user).DescribeDelegationTokens(c.ctx); err != nil || len(list) != want {
				t.Errorf("%s sees %d tokens, want %d: %v", user, len(list), want, err)
			}
		}
		forAlice := kadm.CreateDelegationToken{Owner: &kadm.Principal{Type: "User", Name: "alice"}}
		_, err := bob.CreateDelegationToken(c.ctx, forAlice)
		c.is(err, kerr.DelegationTokenAuthorizationFailed)
		allow("bob", "create-tokens", acl.Selection{TokenOwners: []string{"alice"}})
		token, err := bob.CreateDelegationToken(c.ctx, forAlice)
		c.is(err, nil)
		sees("alice", 1)
		sees("bob", 1)
		for operation, s := range map[string]acl.Selection{"describe": {Tokens: []string{token.TokenID}}, "describe-tokens": {TokenOwners: []string{"al*"}}} {
			sees("eve", 0)
			rules := allow("eve", operation, s)
			sees("eve", 1)
			c.is(n.Controller.ChangeACLs(c.ctx, metadata.ChangeACLs{Remove: rules}), nil)
		}

		holder := kadm.NewClient(c.login(0, tokenLogin(token)))
		for user, want := range map[string]error{"alice": nil, "bob": kerr.GroupAuthorizationFailed} {
			allow(user, "describe", acl.Selection{Groups: []string{user}})
			c.is(holder.FindGroupCoordinators(c.ctx, user).Error(), want)
		}
		for _, refused := range []*kadm.Client{holder, kadm.NewClient(c.Client(kgo.SeedBrokers(n.Server.Addrs()[0].String())))} {
			_, create := refused.CreateDelegationToken(c.ctx, kadm.CreateDelegationToken{})
			_, renew := refused.RenewDelegationToken(c.ctx, token.HMAC, time.Hour)
			_, expire := refused.ExpireDelegationToken(c.ctx, token.HMAC, time.Hour)
			_, describe := refused.DescribeDelegationTokens(c.ctx)
			for _, err := range []error{create, renew, expire, describe} {
				c.is(err, kerr.DelegationTokenRequestNotAllowed)
			}
		}
		resp, err := n.Server.Call(c.ctx, &kafkaapi.Conn{Principal: "User:alice"}, "as for HTTP", &kmsg.CreateDelegationTokenRequest{Version: 3})
		c.is(err, nil)
		c.is(kerr.ErrorForCode(resp.(*kmsg.CreateDelegationTokenResponse).ErrorCode), kerr.DelegationTokenRequestNotAllowed)

		c.Stop(0)
		events, err := os.ReadFile(audit)
		c.is(err, nil)
		for _, want := range []string{`"right":"CREATE_TOKENS","resource":"user User:alice"`, "delegation token " + token.TokenID + " of User:alice: expires"} {
			if !strings.Contains(string(events), want) {
				t.Errorf("the audit log lacks %s:\n%s", want, events)
			}
		}
		written := fmt.Sprintf("%s %s %s %+v", events, n.Log, n.Image().EncodeSnapshot(), n.Config.Delegation)
		for _, secret := range []string{tokenSecret, string(token.HMAC), tokenLogin(token).Pass} {
			if strings.Contains(written, secret) {
				t.Errorf("the logs or the metadata contain %q", secret)
			}
		}
	})
}
