package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"time"

	"chronik/internal/cluster/metadata"
)

// Ticket is a console login that the browser keeps in a cookie. It is encrypted and authenticated
// with the cluster's secret, so that every node accepts it and none has to store it.
//
// The secret alone is not enough to forge a ticket, which matters because every backup contains it.
// A ticket also carries evidence, a [Proof] of the password or a token, which the node checks on
// each use. For the same reason, a ticket stops working when its credential changes.
type Ticket struct {
	Expires  time.Time
	User     string // empty if Evidence is a token
	Evidence []byte // a [Proof], or a token
	ID       string // set by OpenTicket; differs for each call of Seal
}

// ErrNoSecret means that the cluster's level is too low for tickets, the sealed cookies of console
// sessions.
var ErrNoSecret = errors.New("the cluster has no secret yet to encrypt login sessions: run `chronik cluster upgrade`")

func ticketCipher(img *metadata.Image) (cipher.AEAD, error) {
	if img.Secret() == nil {
		return nil, ErrNoSecret
	}
	mac := hmac.New(sha256.New, img.Secret())
	mac.Write([]byte("ticket 1\x00" + img.ClusterID())) // the ID tells a restored cluster, which has the same secret, from the original
	block, err := aes.NewCipher(mac.Sum(nil))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// ticketHead is the size of a ticket's header: the expiry in seconds (int64) and the length of the
// user name (uint16).
const ticketHead = 10

// ticketNonce is the size of the random nonce at the start of a sealed ticket.
const ticketNonce = 12

// Seal returns the ticket as text that a cookie can hold.
func (t Ticket) Seal(img *metadata.Image) (string, error) {
	aead, err := ticketCipher(img)
	if err != nil {
		return "", err
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(t.Expires.Unix()))
	b = binary.BigEndian.AppendUint16(b, uint16(len(t.User)))
	b = append(append(b, t.User...), t.Evidence...)
	return base64.RawURLEncoding.EncodeToString(aead.Seal(nil, nil, b, nil)), nil
}

// OpenTicket returns a ticket that a node of this cluster has sealed. The caller must check its
// expiry and its evidence.
func OpenTicket(img *metadata.Image, text string) (t Ticket, ok bool) {
	aead, err := ticketCipher(img)
	if err != nil {
		return t, false
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return t, false
	}
	nonce := b[:min(len(b), ticketNonce)]
	if b, err = aead.Open(nil, nil, b, nil); err != nil || len(b) < ticketHead {
		return t, false
	}
	end := ticketHead + int(binary.BigEndian.Uint16(b[8:]))
	if end > len(b) {
		return t, false
	}
	return Ticket{time.Unix(int64(binary.BigEndian.Uint64(b)), 0), string(b[ticketHead:end]), b[end:], hex.EncodeToString(nonce)}, true
}
