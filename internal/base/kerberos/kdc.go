package kerberos

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jcmturner/gofork/encoding/asn1"
	"github.com/jcmturner/gokrb5/v8/crypto"
	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/iana/patype"
	"github.com/jcmturner/gokrb5/v8/types"
)

const (
	grantingService = "krbtgt"
	ticketLifetime  = 24 * time.Hour // the KDC may shorten it
	realmsMax       = 10             // on the way from the client's realm to the broker's
)

func (t ticket) valid() bool { return time.Now().Before(t.End) }

// grantsIn returns the realm whose KDC accepts a ticket-granting ticket; "" for other tickets.
func (t ticket) grantsIn() string {
	if p := t.Service.Parts; len(p) == 2 && p[0] == grantingService {
		return p[1]
	}
	return ""
}

// cached returns the cache's ticket for a service that ends last, or the zero ticket.
func (c *credentials) cached(service ...string) (last ticket) {
	for _, t := range c.Tickets {
		if slices.Equal(t.Service.Parts, service) && t.End.After(last.End) {
			last = t
		}
	}
	return last
}

// ticketFor returns a ticket for a broker. If the KDC does not know the host, it tries the
// host's full name.
func (c *credentials) ticketFor(ctx context.Context, service, host string) (ticket, error) {
	t, err := c.ticketForName(ctx, service, host)
	if refusal, ok := errors.AsType[*kdcError](err); ok && refusal.Code == errorcode.KDC_ERR_S_PRINCIPAL_UNKNOWN {
		if name := fullName(ctx, net.DefaultResolver, host); name != "" {
			if t, err = c.ticketForName(ctx, service, name); err != nil && net.ParseIP(host) == nil {
				err = fmt.Errorf("%v; with the host's full name: %w", refusal, err)
			}
		}
	}
	return t, err
}

type resolver interface {
	LookupHost(ctx context.Context, host string) (addresses []string, err error)
	LookupAddr(ctx context.Context, address string) (names []string, err error)
}

// fullName returns the name that Java's client would use in place of a host, or "": the name of an
// IP address, or node1.example.com for node1. DNS is not trusted to replace a name by another.
func fullName(ctx context.Context, dns resolver, host string) string {
	addresses, _ := dns.LookupHost(ctx, host) // the KDC's error says more
	for _, address := range addresses {
		if names, _ := dns.LookupAddr(ctx, address); len(names) > 0 {
			name := strings.ToLower(strings.TrimSuffix(names[0], "."))
			if net.ParseIP(host) != nil || strings.HasPrefix(name, strings.ToLower(host)+".") {
				return name
			}
		}
	}
	return ""
}

// ticketForName goes to the realm that krb5.conf has for the host, and follows the referrals of
// KDCs from there (RFC 6806, section 8).
func (c *credentials) ticketForName(ctx context.Context, service, host string) (ticket, error) {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if t := c.cached(service, host); t.valid() {
		return t, nil
	}
	t, err := c.grantingTicket(ctx)
	realm := c.Profile.realmOf(host)
	for hops := 0; err == nil && t.grantsIn() != ""; hops++ {
		switch {
		case hops == realmsMax:
			err = errors.New("the KDCs refer to each other: name the broker's realm in [domain_realm] of krb5.conf")
		case realm != "" && realm != t.grantsIn():
			t, err = c.redeem(ctx, t, grantingService, c.Profile.nextRealm(c.Client.Realm, t.grantsIn(), realm))
		default:
			t, err = c.redeem(ctx, t, service, host)
			realm = ""
		}
	}
	return t, err
}

func newRequest(tag int, realm, service, instance string, bits ...int) kdcRequest {
	var nonce [4]byte
	_, _ = rand.Read(nonce[:]) // never fails
	name := types.PrincipalName{NameType: nametype.KRB_NT_SRV_HST, NameString: []string{service, instance}}
	if service == grantingService {
		name.NameType = nametype.KRB_NT_SRV_INST
	}
	return kdcRequest{Version: version, Type: tag, Body: kdcRequestBody{Options: options(bits...), Realm: realm, Service: name,
		End: time.Now().UTC().Add(ticketLifetime), Nonce: int(binary.BigEndian.Uint32(nonce[:]) >> 1), Ciphers: ciphers}}
}

// grantingTicket returns the ticket with which others are requested (RFC 4120, section 3.1).
func (c *credentials) grantingTicket(ctx context.Context) (ticket, error) {
	if len(c.Keys) == 0 {
		t := c.cached(grantingService, c.Client.Realm)
		switch {
		case t.End.IsZero():
			return t, fmt.Errorf("the ticket cache of %s has no ticket-granting ticket: run kinit", c.Client)
		case !t.valid():
			return t, fmt.Errorf("the ticket of %s expired at %s: run kinit, or use a keytab", c.Client, timeText(t.End))
		}
		return t, nil
	}
	r := newRequest(tags.ASREQ, c.Client.Realm, grantingService, c.Client.Realm)
	r.Body.Client = c.Client.wire()
	r.Body.Ciphers = slices.DeleteFunc(slices.Clone(ciphers), func(id int32) bool {
		return !slices.ContainsFunc(c.Keys, func(e entry) bool { return e.Key.KeyType == id })
	})
	t, err := c.ask(ctx, r, c.Keys, keyusage.AS_REP_ENCPART)
	if refusal, ok := errors.AsType[*kdcError](err); ok && refusal.Code == errorcode.KDC_ERR_PREAUTH_REQUIRED {
		if r.Proof, err = timestamp(c.keyFor(refusal)); err == nil {
			t, err = c.ask(ctx, r, c.Keys, keyusage.AS_REP_ENCPART)
		}
	}
	if err != nil {
		return t, fmt.Errorf("log in as %s with key version %d: %w", c.Client, c.Keys[0].Version, err)
	}
	return t, nil
}

// keyFor returns the latest key of an encryption type that the KDC asks for, or else of any type.
func (c *credentials) keyFor(refusal *kdcError) secretKey {
	var hints types.PADataSequence
	_ = hints.Unmarshal(refusal.Data) // hints are optional
	for _, hint := range hints {
		wanted, _ := hint.GetETypeInfo2() // fails for the other kinds of hints
		for _, e := range c.Keys {
			if slices.ContainsFunc(wanted, func(w types.ETypeInfo2Entry) bool { return w.EType == e.Key.KeyType }) {
				return e.Key
			}
		}
	}
	return c.Keys[0].Key
}

// timestamp returns the encrypted time, which proves that the client has the key.
func timestamp(key secretKey) ([]types.PAData, error) {
	now, err := types.GetPAEncTSEncAsnMarshalled()
	if err != nil {
		return nil, err
	}
	sealed, err := crypto.GetEncryptedData(now, types.EncryptionKey(key), keyusage.AS_REQ_PA_ENC_TIMESTAMP, 0)
	if err != nil {
		return nil, err
	}
	value, err := sealed.Marshal()
	return []types.PAData{{PADataType: patype.PA_ENC_TIMESTAMP, PADataValue: value}}, err
}

// redeem requests a ticket with a ticket-granting ticket (RFC 4120, section 3.3).
func (c *credentials) redeem(ctx context.Context, granting ticket, service, instance string) (t ticket, err error) {
	r := newRequest(tags.TGSREQ, granting.grantsIn(), service, instance, flags.Canonicalize)
	body, err := asn1.Marshal(r.Body)
	if err != nil {
		return t, err
	}
	cipher, err := crypto.GetEtype(granting.Key.KeyType)
	if err != nil {
		return t, checkCipher("the ticket-granting ticket", granting.Key.KeyType)
	}
	sum, err := cipher.GetChecksumHash(granting.Key.KeyValue, body, keyusage.TGS_REQ_PA_TGS_REQ_AP_REQ_AUTHENTICATOR_CHKSUM)
	if err != nil {
		return t, err
	}
	value, _, err := granting.present(types.Checksum{CksumType: cipher.GetHashID(), Checksum: sum}, keyusage.TGS_REQ_PA_TGS_REQ_AP_REQ_AUTHENTICATOR)
	if err != nil {
		return t, err
	}
	r.Proof = []types.PAData{{PADataType: patype.PA_TGS_REQ, PADataValue: value}}
	return c.ask(ctx, r, entries{{Key: granting.Key}}, keyusage.TGS_REP_ENCPART_SESSION_KEY)
}

// ask returns the ticket in the KDC's reply, which one of the keys must decrypt.
func (c *credentials) ask(ctx context.Context, r kdcRequest, keys entries, usage uint32) (t ticket, err error) {
	request, err := encode(r, r.Type)
	if err != nil {
		return t, err
	}
	roundTrip := func(ctx context.Context, to route) ([]byte, error) { return to.roundTrip(ctx, request) }
	message, err := c.send(ctx, r.Body.Realm, c.dns.before(net.DefaultResolver.LookupHost, roundTrip))
	if err != nil {
		return t, err
	}
	return c.readReply(message, r, keys, usage)
}

// readReply follows RFC 4120, sections 3.1.5 and 3.3.4.
func (c *credentials) readReply(message []byte, r kdcRequest, keys entries, usage uint32) (t ticket, err error) {
	if refusal := new(kdcError); decode(message, tags.KRBError, refusal) == nil {
		return t, refusal
	}
	var reply kdcReply
	if err := decode(message, r.Type+1, &reply); err != nil {
		return t, err
	}
	plain, ok := keys.decrypt(reply.Part, usage)
	if !ok {
		return t, &kdcError{Code: errorcode.KDC_ERR_PREAUTH_FAILED}
	}
	var part kdcReplyPart // KDCs use either tag for both replies (RFC 4120, section 5.4.2)
	if decode(plain, tags.EncTGSRepPart, &part) != nil && decode(plain, tags.EncASRepPart, &part) != nil || part.Nonce != r.Body.Nonce {
		return t, errors.New("the KDC's reply does not belong to the request")
	}
	t = ticket{principal{reply.Client.NameString, reply.Realm}, principal{part.Service.NameString, part.Realm}, part.Key, part.End, reply.Ticket.Bytes}
	// The first request is not signed, and may have been changed. The later ones may be answered
	// with a referral or the service's true name. Active Directory ignores the case.
	if !strings.EqualFold(t.Client.String(), c.Client.String()) ||
		r.Type == tags.ASREQ && (!strings.EqualFold(t.grantsIn(), r.Body.Realm) || !strings.EqualFold(t.Service.Realm, r.Body.Realm)) {
		return ticket{}, fmt.Errorf("the KDC's reply does not belong to the request: it has a ticket of %.300q for %.300q", t.Client, t.Service)
	}
	return t, nil
}

func (e *kdcError) Error() string {
	switch e.Code {
	case errorcode.KDC_ERR_C_PRINCIPAL_UNKNOWN:
		return "the KDC does not know the client's principal"
	case errorcode.KDC_ERR_S_PRINCIPAL_UNKNOWN:
		if name := e.Service.NameString; len(name) == 2 && name[0] == grantingService {
			return fmt.Sprintf("the KDC of %.300q knows no path to the realm %.300q: check [domain_realm] and [capaths] in krb5.conf", e.Realm, name[1])
		}
		return fmt.Sprintf("the KDC does not know %.300q: check the broker's host name and sasl.kerberos.service.name", principal{e.Service.NameString, e.Realm})
	case errorcode.KDC_ERR_ETYPE_NOSUPP:
		return "the KDC has no key of a common encryption type: enable AES for the principals, and export the keytab again"
	case errorcode.KDC_ERR_CLIENT_REVOKED, errorcode.KDC_ERR_NAME_EXP, errorcode.KDC_ERR_KEY_EXPIRED:
		return "the principal is locked at the KDC, or it or its password has expired"
	case errorcode.KDC_ERR_PREAUTH_FAILED, errorcode.KRB_AP_ERR_BAD_INTEGRITY:
		return "the KDC has another key: export the keytab again, or run kinit"
	case errorcode.KRB_AP_ERR_TKT_EXPIRED:
		return "the ticket has expired: run kinit, or use a keytab"
	case errorcode.KRB_AP_ERR_SKEW, errorcode.KRB_AP_ERR_TKT_NYV, errorcode.KDC_ERR_NEVER_VALID:
		return fmt.Sprintf("clock skew: the KDC's clock shows %s and this machine's %s: synchronize them", timeText(e.Time), timeText(time.Now()))
	}
	return fmt.Sprintf("the KDC refuses with error %d of RFC 4120, %.200q: see its log", e.Code, e.Text)
}
