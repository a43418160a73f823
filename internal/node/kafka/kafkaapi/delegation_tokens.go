package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/delegation"
)

// Login is the authentication of a Kafka connection.
type Login interface {
	// CheckDelegation returns an error if the client may not send requests about delegation tokens.
	CheckDelegation() error
}

// userType is the only type of principal that can log in.
const userType = "User"

// tokenUser returns the client's user, and an error if it may not send requests about tokens.
func tokenUser(r *Request) (string, error) {
	user := strings.TrimPrefix(cmp.Or(r.Conn.Principal, auth.Anonymous), userType+":")
	if r.Conn.Login == nil {
		return user, kafka.ErrDelegationTokenRequestNotAllowed
	}
	return user, cmp.Or(r.Conn.Login.CheckDelegation(), r.access.checkDelegation())
}

// issuer returns the issuer of delegation tokens once this node's metadata are current. It returns
// an error if tokens are disabled, or the cluster's level is too low for them.
func (h *Handlers) issuer(ctx context.Context, r *Request) (delegation.Issuer, error) {
	i := delegation.Issuer{Store: h.Store, Config: h.Static.Delegation, Clock: h.Clock, Reason: reason(r, kmsg.NameForKey(r.Key))}
	if i.Config.Secret == "" {
		return i, kafka.ErrDelegationTokenAuthDisabled.With("set %s on all nodes", config.TokenSecretKey)
	}
	return i, h.barrier(ctx)
}

// tokenCode returns the code of an error, and logs its message, for which the responses have no
// field.
func (h *Handlers) tokenCode(r *Request, err error) int16 {
	err = h.clientError("change delegation tokens", err)
	if e, ok := errors.AsType[*kafka.Error](err); ok && e.Msg != "" {
		if _, ok := h.tokenFailures.Allow(e.Code, h.Clock.Now()); ok {
			h.Logger.Warn("request refused", "api", kmsg.NameForKey(r.Key), "principal", r.Conn.Principal, "error", err)
		}
	}
	return kafka.CodeOf(err)
}

// createDelegationToken (key 38). From version 3 on, the owner can be another user (KIP-373).
func (h *Handlers) createDelegationToken(ctx context.Context, r *Request,
	req *kmsg.CreateDelegationTokenRequest, resp *kmsg.CreateDelegationTokenResponse) {
	user, err := tokenUser(r)
	resp.TokenRequesterPrincipalType, resp.TokenRequesterPrincipalName = userType, user
	resp.PrincipalType, resp.PrincipalName = userType, user
	if name := kafka.OrEmpty(req.OwnerPrincipalName); name != "" {
		resp.PrincipalType, resp.PrincipalName = kafka.OrEmpty(req.OwnerPrincipalType), name
	}
	owner := resp.PrincipalType + ":" + resp.PrincipalName
	r.changed = fmt.Sprintf("delegation token of %.1100s", owner)
	if err == nil && owner != auth.Principal(user) && !r.access.may(acl.CreateTokens, acl.User, owner) {
		err = kafka.ErrDelegationTokenAuthorizationFailed
	}
	names := metadata.Token{Owner: resp.PrincipalName, Requester: user}
	onlyUsers := resp.PrincipalType == userType
	for _, p := range req.Renewers {
		names.Renewers, onlyUsers = append(names.Renewers, p.PrincipalName), onlyUsers && p.PrincipalType == userType
	}
	if err == nil && !onlyUsers {
		err = kafka.ErrInvalidPrincipalType
	}
	if err != nil {
		resp.ErrorCode, resp.IssueTimestamp, resp.ExpiryTimestamp, resp.MaxTimestamp = h.tokenCode(r, err), -1, -1, -1
		return
	}
	t, err := h.createToken(ctx, r, names, req.MaxLifetimeMillis)
	if resp.ErrorCode = h.tokenCode(r, err); err == nil {
		resp.TokenID, resp.HMAC = t.ID, delegation.HMAC(h.Static.Delegation.Secret, t)
		resp.IssueTimestamp, resp.ExpiryTimestamp, resp.MaxTimestamp = t.IssueMillis, t.ExpiryMillis, t.MaxMillis
		r.changed = tokenText(t) + expiryText(t.ExpiryMillis)
	}
}

func (h *Handlers) createToken(ctx context.Context, r *Request, names metadata.Token, lifetimeMillis int64) (*metadata.Token, error) {
	issuer, err := h.issuer(ctx, r)
	// Read the salts of the requester's passwords before checking the login, so that they are not
	// newer than the password that was checked.
	salts := h.Store.Image().Salts(names.Requester)
	if err = cmp.Or(err, r.Conn.Login.CheckDelegation(), auth.CheckOwner(names.Owner)); err != nil {
		return nil, err
	}
	ctx, cancel := h.within(ctx, alterConfigsMillis)
	defer cancel()
	return issuer.Create(ctx, metadata.CreateToken{Token: names, Salts: salts}, lifetimeMillis)
}

// renewDelegationToken (key 39).
func (h *Handlers) renewDelegationToken(ctx context.Context, r *Request,
	req *kmsg.RenewDelegationTokenRequest, resp *kmsg.RenewDelegationTokenResponse) {
	expiry, err := h.changeExpiry(ctx, r, req.HMAC, req.RenewTimeMillis, delegation.Issuer.Renew)
	resp.ExpiryTimestamp, resp.ErrorCode = expiry, h.tokenCode(r, err)
}

// expireDelegationToken (key 40).
func (h *Handlers) expireDelegationToken(ctx context.Context, r *Request,
	req *kmsg.ExpireDelegationTokenRequest, resp *kmsg.ExpireDelegationTokenResponse) {
	expiry, err := h.changeExpiry(ctx, r, req.HMAC, req.ExpiryPeriodMillis, delegation.Issuer.Expire)
	resp.ExpiryTimestamp, resp.ErrorCode = expiry, h.tokenCode(r, err)
}

// expiryChange is the common signature of the methods Issuer.Renew and Issuer.Expire.
type expiryChange func(delegation.Issuer, context.Context, *metadata.Token, string, int64) (int64, error)

func (h *Handlers) changeExpiry(ctx context.Context, r *Request, mac []byte, periodMillis int64, change expiryChange) (int64, error) {
	r.changed = "delegation token"
	user, err := tokenUser(r)
	if err != nil {
		return -1, err
	}
	issuer, err := h.issuer(ctx, r)
	if err != nil {
		return 0, err
	}
	t := issuer.Find(mac)
	if t == nil {
		return 0, kafka.ErrDelegationTokenNotFound
	}
	ctx, cancel := h.within(ctx, alterConfigsMillis)
	defer cancel()
	expiry, err := change(issuer, ctx, t, user, periodMillis)
	if r.changed = tokenText(t); err == nil {
		r.changed += expiryText(expiry)
	}
	return expiry, err
}

func tokenText(t *metadata.Token) string {
	return fmt.Sprintf("delegation token %s of %s", t.ID, auth.Principal(t.Owner))
}

func expiryText(millis int64) string {
	return ": expires " + time.UnixMilli(millis).UTC().Format(time.RFC3339)
}

// describeDelegationToken (key 41) returns the tokens that name one of the given users; null means
// all. The protocol includes the HMACs, by which tools renew and expire tokens.
func (h *Handlers) describeDelegationToken(ctx context.Context, r *Request,
	req *kmsg.DescribeDelegationTokenRequest, resp *kmsg.DescribeDelegationTokenResponse) {
	user, err := tokenUser(r)
	if err == nil {
		_, err = h.issuer(ctx, r)
	}
	if resp.ErrorCode = h.tokenCode(r, err); err != nil {
		return
	}
	users := map[string]bool{}
	for _, p := range req.Owners {
		if p.PrincipalType == userType {
			users[p.PrincipalName] = true
		}
	}
	asked := func(name string) bool { return req.Owners == nil || users[name] }
	for id, t := range h.Store.Image().Tokens() {
		if !asked(t.Owner) && !asked(t.Requester) && !slices.ContainsFunc(t.Renewers, asked) {
			continue
		}
		if !t.Names(user) && !r.access.may(acl.Describe, acl.DelegationToken, id) &&
			!r.access.may(acl.DescribeTokens, acl.User, auth.Principal(t.Owner)) {
			continue
		}
		detail := h.tokenDetail(t)
		if !t.Names(user) && h.Authorizer == nil {
			// Nobody has granted this. The user cannot renew or expire the token, so the HMAC would
			// serve only to log in as its owner.
			detail.HMAC = nil
		}
		resp.TokenDetails = append(resp.TokenDetails, detail)
	}
}

func (h *Handlers) tokenDetail(t *metadata.Token) kmsg.DescribeDelegationTokenResponseTokenDetail {
	d := kmsg.DescribeDelegationTokenResponseTokenDetail{
		TokenID: t.ID, HMAC: delegation.HMAC(h.Static.Delegation.Secret, t),
		PrincipalType: userType, PrincipalName: t.Owner,
		TokenRequesterPrincipalType: userType, TokenRequesterPrincipalName: t.Requester,
		IssueTimestamp: t.IssueMillis, ExpiryTimestamp: t.ExpiryMillis, MaxTimestamp: t.MaxMillis,
	}
	for _, name := range t.Renewers {
		d.Renewers = append(d.Renewers, kmsg.DescribeDelegationTokenResponseTokenDetailRenewer{PrincipalType: userType, PrincipalName: name})
	}
	return d
}
