package auth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kerberos"
)

// replaysDir is the directory of [kerberos.Replays] in the data directory.
const replaysDir = "kerberos"

// Acceptors returns [Options.Kerberos] for each listener; nil for those without GSSAPI.
func Acceptors(c *config.Config, logger *slog.Logger) (all []*kerberos.Acceptor, err error) {
	all = make([]*kerberos.Acceptor, len(c.Kafka))
	var replays *kerberos.Replays
	for i, l := range c.Kafka {
		s := c.SecurityOf(i)
		if !l.SASL || !slices.Contains(s.Mechanisms, config.GSSAPI) {
			continue
		}
		if replays == nil {
			if replays, err = kerberos.OpenReplays(filepath.Join(c.DataDir, replaysDir), logger); err != nil {
				return nil, fmt.Errorf("read the recent Kerberos logins: %w", err)
			}
		}
		if all[i], err = kerberos.NewAcceptor(s.Kerberos, replays, logger); err != nil {
			return nil, fmt.Errorf("listener %s: GSSAPI: %w", l.Given, err)
		}
		// This is no error, because clients may map the advertised name to another one.
		host, _ := c.Advertised(i)
		if _, notIP := netip.ParseAddr(host); host != "" && notIP != nil {
			if err := all[i].CheckHost(host); err != nil {
				logger.Warn("Kerberos logins will fail unless both names have the same key: check the keytab and advertise", "listener", l.Given, "error", err)
			}
		}
	}
	if replays == nil && c.Kerberos.Keytab != "" {
		logger.Warn("the keytab is not used: add GSSAPI to sasl.enabled.mechanisms of a listener with SASL", "keytab", c.Kerberos.Keytab)
	}
	return all, nil
}

// BeginsKerberos starts a login with bare tokens if a client sends a token of GSSAPI in place of
// SaslHandshake, and reports whether it did. Kafka allowed that before version 4, and sarama relies
// on it. No request begins with the first byte of such a token.
func (s *Session) BeginsKerberos(message []byte) bool {
	return s.phase < authenticating && s.a.opts.Kerberos != nil && len(message) > 0 && message[0] == 0x60 && s.Handshake(0, config.GSSAPI) == nil
}

// CheckKerberos returns the user of a command's ticket in an HTTP request. With an error, it
// returns the client's Kerberos principal, if that is known. GSSAPI must be enabled.
func (a *Authenticator) CheckKerberos(token string) (user string, err error) {
	e := a.opts.Kerberos.Begin()
	if user, err = e.Bearer(token, a.opts.Clock.Now()); err != nil {
		return e.Principal, err
	}
	if !printable(user) {
		return "", errors.New("the user name is too long or has control characters")
	}
	return user, nil
}

// gssapi is a login with Kerberos. As in Kafka, the session outlasts the ticket.
type gssapi struct {
	*kerberos.Exchange
	clock clock.Clock
}

func (g gssapi) next(_ context.Context, message []byte) ([]byte, *identity, error) {
	answer, user, err := g.Next(message, g.clock.Now())
	switch {
	case err != nil:
		return nil, nil, &Failure{User: g.Principal, Reason: err.Error(),
			Answer: "authentication failed: the Kerberos ticket was refused; the broker's log has the cause"}
	case user == "":
		return answer, nil, nil
	}
	return nil, &identity{user: user}, nil
}
