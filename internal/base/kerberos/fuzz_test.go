package kerberos

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gofork/encoding/asn1"
	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/adtype"
	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/patype"
	"github.com/jcmturner/gokrb5/v8/types"
)

// A fuzzer cannot guess a checksum. To reach the parsers behind the decryption, these targets take
// the plaintext as their input, and encrypt it with the right key.

var (
	fuzzTime   = time.Unix(1e9, 0).UTC()
	fuzzClient = keyOf("ann@A.TEST", 9)
)

func sealBytes(plain []byte, key secretKey, usage uint32) types.EncryptedData {
	return must(crypto.GetEncryptedData(plain, types.EncryptionKey(key), usage, 1))
}

func rawField(tag int, content []byte) asn1.RawValue {
	return asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Tag: tag, Bytes: content}
}

// useTicket takes the steps of a client with a ticket that a parser has accepted.
func useTicket(t *testing.T, held ticket) {
	held.grantsIn()
	if _, token, err := held.initiate(""); err == nil && !bytes.Contains(token, held.Sealed) {
		t.Error("the token lacks the ticket")
	}
}

func FuzzKeytab(f *testing.F) {
	dir := f.TempDir()
	f.Add(keytabOf(keyOf(broker, 1), fuzzClient))
	f.Fuzz(func(t *testing.T, data string) {
		all, err := readKeytab(write(dir, "keytab", data))
		if err != nil {
			wantError(t, err, "is not a keytab")
			return
		}
		for _, e := range all {
			if !strings.Contains(data, string(e.Key.KeyValue)) || e.Version > all[0].Version {
				t.Errorf("key %d of %s is not from the file, or out of order", e.Version, e.Owner)
			}
		}
		for _, e := range all.where(entry.supported) {
			_, _ = timestamp(e.Key) // a key of the wrong length may fail, but not panic
		}
	})
}

func FuzzTicketCache(f *testing.F) {
	dir := f.TempDir()
	f.Add(cacheOf(issue(keyOf(broker, 1), nil)))
	f.Fuzz(func(t *testing.T, data string) {
		_, tickets, err := readCache(write(dir, "cache", data))
		if err != nil {
			wantError(t, err, "is not a ticket cache")
		}
		for _, held := range tickets {
			if !strings.Contains(data, string(held.Sealed)) {
				t.Error("the ticket is not from the file")
			}
			useTicket(t, held)
		}
	})
}

func FuzzKDCReply(f *testing.F) {
	c := &credentials{Client: fuzzClient.Owner, Keys: entries{fuzzClient}}
	request := newRequest(tags.ASREQ, "A.TEST", grantingService, "A.TEST")
	request.Body.Nonce = 7
	service := request.Body.Service
	nothing := []byte{0x30, 0}
	replyWith := func(plain []byte) []byte {
		reply := kdcReply{Version: version, Type: tags.ASREP, Realm: "A.TEST", Client: c.Client.wire()}
		reply.Ticket = rawField(5, nothing)
		reply.Part = sealBytes(plain, fuzzClient.Key, keyusage.AS_REP_ENCPART)
		return must(encode(reply, tags.ASREP))
	}
	part := must(encode(kdcReplyPart{Key: fuzzClient.Key, LastRequests: rawField(1, nothing), Nonce: 7,
		Flags: options(), Issued: fuzzTime, End: fuzzTime, Realm: "A.TEST", Service: service}, tags.EncASRepPart))
	must(c.readReply(replyWith(part), request, c.Keys, keyusage.AS_REP_ENCPART))
	f.Add(part, true)
	f.Add(replyWith(part), false)
	wanted := must(asn1.Marshal(types.ETypeInfo2{{EType: 18, Salt: "salt"}}))
	hints := must(asn1.Marshal([]types.PAData{{PADataType: patype.PA_ETYPE_INFO2, PADataValue: wanted}}))
	f.Add(must(encode(kdcError{Version: version, Type: tags.KRBError, Time: fuzzTime, Realm: "A.TEST",
		Code: errorcode.KDC_ERR_PREAUTH_REQUIRED, Service: service, Data: hints}, tags.KRBError)), false)

	f.Fuzz(func(t *testing.T, message []byte, decrypted bool) {
		if decrypted {
			message = replyWith(message)
		}
		granted, err := c.readReply(message, request, c.Keys, keyusage.AS_REP_ENCPART)
		if refusal, ok := errors.AsType[*kdcError](err); ok {
			if refusal.Error() == "" || !bytes.Equal(c.keyFor(refusal).KeyValue, fuzzClient.Key.KeyValue) {
				t.Errorf("the refusal %q has no text, or selects a foreign key", refusal)
			}
		}
		if err != nil {
			return
		}
		if !strings.EqualFold(granted.Service.String(), "krbtgt/A.TEST@A.TEST") {
			t.Errorf("accepted a ticket for %s", granted.Service)
		}
		useTicket(t, granted)
	})
}

func FuzzDecryptedTicket(f *testing.F) {
	a := must(newSite(f).start())
	service := keyOf(broker, 1)
	// logIn runs the node's side, up to the client's last message.
	logIn := func(dir string, part, proof []byte) (*Exchange, error) {
		a.replays = must(OpenReplays(dir, slog.New(slog.DiscardHandler)))
		sealed := sealedTicket{version, "A.TEST", service.Owner.wire(), sealBytes(part, service.Key, keyusage.KDC_REP_TICKET)}
		request := apRequest{Version: version, Type: tags.APREQ, Options: options()}
		request.Ticket = rawField(3, must(encode(sealed, tags.Ticket)))
		request.Authenticator = sealBytes(proof, fuzzClient.Key, keyusage.AP_REQ_AUTHENTICATOR)
		e := a.Begin()
		_, _, err := e.Next(frame(requestPrefix, must(encode(request, tags.APREQ))), fuzzTime)
		if err == nil && !e.offered {
			_, _, err = e.Next(nil, fuzzTime)
		}
		return e, err
	}
	pac := must(asn1.Marshal(types.AuthorizationData{{ADType: adtype.ADWin2KPAC, ADData: make([]byte, 24)}}))
	part := ticketPart{Flags: options(), Key: fuzzClient.Key, Realm: "A.TEST", Client: fuzzClient.Owner.wire(),
		Issued: fuzzTime, Start: fuzzTime, End: fuzzTime.Add(time.Hour),
		Restrictions: types.AuthorizationData{{ADType: adtype.ADIfRelevant, ADData: pac}}}
	sum := [checksumBytes]byte{0: 16, checksumFlags: gssapi.ContextFlagMutual}
	proof := must(encode(types.Authenticator{AVNO: version, CRealm: "A.TEST", CName: part.Client, CTime: fuzzTime,
		Cksum:  types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: sum[:]},
		SubKey: types.EncryptionKey(service.Key), SeqNumber: 1}, tags.Authenticator))
	valid := must(encode(part, tags.EncTicketPart))
	must(logIn(f.TempDir(), valid, proof))
	f.Add(valid, proof)
	part.Realm = "C.TEST"
	part.Transited = transited{Encoding: 1, Realms: []byte("TEST,B.")}
	f.Add(must(encode(part, tags.EncTicketPart)), proof)

	f.Fuzz(func(t *testing.T, part, proof []byte) {
		e, err := logIn(t.TempDir(), part, proof)
		if err != nil {
			return
		}
		if e.user == "" || !bytes.Contains(part, []byte(e.user)) || !bytes.Contains(proof, []byte(e.user)) {
			t.Errorf("accepted %q, whom the ticket and the authenticator do not both name", e.user)
		}
	})
}
