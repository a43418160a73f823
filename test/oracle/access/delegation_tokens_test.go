//go:build integration

package access

import (
	"crypto/hmac"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/acl"
	"chronik/test/oracle/pair"
)

type (
	token    = kmsg.CreateDelegationTokenResponse
	newToken = kmsg.CreateDelegationTokenRequest
	renewers = []kmsg.CreateDelegationTokenRequestRenewer
	owners   = []kmsg.DescribeDelegationTokenRequestOwner
)

func TestDelegationTokens(t *testing.T) {
	pair.AgainstApacheKafkaWithSASL(t, []string{"delegation.token.secret.key=secret", "super.users=User:root;User:ANONYMOUS",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"}, func(s *pair.Side) {
		s.Patience = 2 * time.Minute
		for v := int16(1); v <= 3; v++ {
			lifeOfToken(s, v)
		}
		tokensOfOthers(s)
	})
}

func user(name string) sasl.Mechanism { return plain.Auth{User: name, Pass: "pw"}.AsMechanism() }

func holder(t *token) sasl.Mechanism {
	return scram.Auth{User: t.TokenID, Pass: base64.StdEncoding.EncodeToString(t.HMAC), IsToken: true}.AsSha256Mechanism()
}

// inHours replaces the times in a response by their distance from now.
func inHours(v any) {
	switch v := v.(type) {
	case []any:
		for _, row := range v {
			inHours(row)
		}
	case map[string]any:
		for name, field := range v {
			if millis, _ := field.(float64); millis > 1e12 {
				v[name] = time.Until(time.UnixMilli(int64(millis))).Round(time.Hour).String()
			}
			inHours(field)
		}
	}
}

func askAs(s *pair.Side, who sasl.Mechanism, version int16, req kmsg.Request) kmsg.Response {
	resp := pair.CallAs[kmsg.Response](s, who, version, req)
	inHours(s.Last().Body)
	return resp
}

func createToken(s *pair.Side, who sasl.Mechanism, version int16, req newToken) *token {
	t := askAs(s, who, version, &req).(*token)
	if t.ErrorCode == 0 {
		s.ID(t.TokenID)
		s.ID(base64.StdEncoding.EncodeToString(t.HMAC))
		mac := hmac.New(sha512.New, []byte("secret"))
		mac.Write([]byte(t.TokenID))
		s.Said = append(s.Said, pair.Answer{What: "form", Body: fmt.Sprint(len(t.TokenID), hmac.Equal(mac.Sum(nil), t.HMAC))})
		settle(s, t, t.ExpiryTimestamp)
	}
	return t
}

func changeToken(s *pair.Side, who sasl.Mechanism, version int16, t *token, millis int64) {
	askAs(s, who, min(version, 2), &kmsg.RenewDelegationTokenRequest{HMAC: t.HMAC, RenewTimeMillis: millis})
	expire := &kmsg.ExpireDelegationTokenRequest{HMAC: t.HMAC, ExpiryPeriodMillis: millis}
	switch resp := askAs(s, who, min(version, 2), expire).(*kmsg.ExpireDelegationTokenResponse); {
	case resp.ErrorCode != 0:
	case millis < 0:
		settle(s, t, 0)
	default:
		settle(s, t, resp.ExpiryTimestamp)
	}
}

// settle waits until a token has an expiry; 0 for its removal. Apache Kafka's controller decides by
// a cache that it updates after its response.
func settle(s *pair.Side, t *token, expiry int64) {
	until(s, func() bool {
		all := pair.CallAs[*kmsg.DescribeDelegationTokenResponse](s, user("root"), 3, &kmsg.DescribeDelegationTokenRequest{})
		for _, d := range all.TokenDetails {
			if d.TokenID == t.TokenID {
				return d.ExpiryTimestamp == expiry
			}
		}
		return expiry == 0
	})
	time.Sleep(s.Eventually + 2*time.Millisecond)
}

func lifeOfToken(s *pair.Side, v int16) {
	const hour = 3600_000
	alice, bob, eve := user("alice"), user("bob"), user("eve")
	createToken(s, alice, v, newToken{Renewers: renewers{{PrincipalType: "Group", PrincipalName: "bob"}}})
	t := createToken(s, alice, v, newToken{Renewers: renewers{{PrincipalType: "User", PrincipalName: "bob"}},
		MaxLifetimeMillis: []int64{-1, 5 * hour, math.MaxInt64}[v-1]})
	createToken(s, holder(t), v, newToken{})
	everyone := []sasl.Mechanism{alice, bob, eve, user("root"), holder(t)}
	for _, who := range everyone {
		for _, of := range []owners{nil, {}, {{PrincipalType: "User", PrincipalName: "bob"}}, {{PrincipalType: "Group", PrincipalName: "alice"}}} {
			askAs(s, who, v, &kmsg.DescribeDelegationTokenRequest{Owners: of})
		}
	}
	for _, who := range everyone {
		changeToken(s, who, v, t, 2*hour)
		changeToken(s, who, v, t, math.MaxInt64)
	}
	for _, millis := range []int64{0, -1} { // expires, then is removed
		changeToken(s, alice, v, t, millis)
		changeToken(s, bob, v, t, hour)
		changeToken(s, eve, v, t, hour)
		askAs(s, alice, v, &kmsg.DescribeDelegationTokenRequest{})
	}
	askAs(s, holder(t), v, &kmsg.DescribeDelegationTokenRequest{})
}

func tokensOfOthers(s *pair.Side) {
	allow := func(name string, o acl.Operation, resource acl.Resource, of string) {
		rule := acl.Rule{Resource: resource, Pattern: acl.Literal, Name: of, Principal: acl.Principal(name), Host: acl.Any, Operation: o, Permission: acl.Allow}
		askAs(s, user("root"), 3, &kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{rule.Creation()}})
		time.Sleep(s.Eventually)
	}
	forCarol := newToken{OwnerPrincipalType: new("User"), OwnerPrincipalName: new("carol")}
	var t *token
	for _, name := range []string{"carol", "User:carol"} { // only the second names her
		allow("bob", acl.CreateTokens, acl.User, name)
		t = createToken(s, user("bob"), 3, forCarol)
	}
	changeToken(s, user("bob"), 3, t, -1)
	allow("alice", acl.DescribeTokens, acl.User, "User:carol")
	allow("eve", acl.Describe, acl.DelegationToken, t.TokenID)
	for _, name := range []string{"alice", "bob", "eve"} {
		askAs(s, user(name), 3, &kmsg.DescribeDelegationTokenRequest{})
	}
}
