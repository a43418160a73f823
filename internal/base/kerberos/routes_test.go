package kerberos

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"

	"chronik/internal/base/clock"
)

// behave acts as the KDC that the route's host describes.
func behave(ctx context.Context, r route) ([]byte, error) {
	host, _, _ := strings.Cut(r.address, ":")
	switch {
	case host == "silent", host == "udp" && r.network == "tcp":
		clock.Sleep(ctx, clock.System{}, kdcTimeout)
		return nil, errors.New("timeout")
	case host == "down", host == "big" && r.network == "tcp":
		return nil, errors.New("refused")
	case host == "starting":
		return encode(kdcError{Time: time.Now().UTC(), Code: errorcode.KDC_ERR_SVC_UNAVAILABLE, Service: named(broker).wire()}, tags.KRBError)
	case host == "big":
		return encode(kdcError{Time: time.Now().UTC(), Code: errorcode.KRB_ERR_RESPONSE_TOO_BIG, Service: named(broker).wire()}, tags.KRBError)
	case host == "slow":
		clock.Sleep(ctx, clock.System{}, time.Second)
	}
	return []byte(host), ctx.Err()
}

func TestSlowNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		lookupHost := func(ctx context.Context, _ string) ([]string, error) {
			asked++
			clock.Sleep(ctx, clock.System{}, 2*kdcTimeout)
			return []string{"silent", "second"}, ctx.Err()
		}
		c := credentials{Profile: profile{"realms/A/kdc": {"kdc.test"}}}
		for range 3 {
			reply, err := c.send(t.Context(), "A", c.dns.before(lookupHost, behave))
			if string(reply) != "second" || asked != 1 {
				t.Fatalf("reply %q, %v after %d lookups", reply, err, asked)
			}
		}
	})
}

func TestSeveralKDCs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tc := range []struct {
			kdcs, reply, err string
			took             time.Duration // by the three requests of a login
		}{
			{"first second", "first", "", 0},
			{"silent silent third", "third", "", 2 * kdcHeadStart},
			{"down starting third", "third", "", 0},
			{"slow down", "slow", "", 3 * time.Second},
			{"udp", "udp", "", kdcTimeout},
			{"big", "", "cannot reach a KDC of A: refused", 0},
			{"starting down", "", "cannot reach a KDC of A: starting:88 reports that it is not available", 0},
		} {
			c, begun := credentials{Profile: profile{"realms/A/kdc": strings.Fields(tc.kdcs), "realms/B/kdc": {"other"}}}, time.Now()
			for range 3 {
				reply, err := c.send(t.Context(), "A", behave)
				if wantError(t, err, tc.err); string(reply) != tc.reply {
					t.Errorf("%s: the reply is from %q", tc.kdcs, reply)
				}
			}
			if took := time.Since(begun); took != tc.took {
				t.Errorf("%s: took %v, want %v", tc.kdcs, took, tc.took)
			}
			if reply := must(c.send(t.Context(), "B", behave)); string(reply) != "other" {
				t.Errorf("%s: the reply for another realm is from %q", tc.kdcs, reply)
			}
		}
	})
}

// oneHost resolves all names to one machine.
type oneHost string

func (oneHost) LookupHost(context.Context, string) ([]string, error) {
	return []string{"192.0.2.1"}, nil
}

func (h oneHost) LookupAddr(context.Context, string) ([]string, error) {
	return []string{string(h)}, nil
}

func TestFullName(t *testing.T) {
	const full = "node1.a.test"
	for host, want := range map[string]string{"NODE1": full, "node1.a": full, "192.0.2.1": full, full: "", "node": "", "alias": ""} {
		if got := fullName(t.Context(), oneHost("Node1.a.test."), host); got != want {
			t.Errorf("%s: %q, want %q", host, got, want)
		}
	}
}
