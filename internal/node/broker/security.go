package broker

import (
	"context"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/delegation"
	"chronik/internal/node/kafka/listener"
)

// listeners returns the Kafka listeners, each with its own TLS files and authentication.
func (b *Broker) listeners() []listener.ListenerOptions {
	var list []listener.ListenerOptions
	for i, l := range b.cfg.Kafka {
		s := b.cfg.SecurityOf(i)
		o := listener.ListenerOptions{Name: l.Given, Address: l.Addr, PrincipalRules: s.PrincipalRules}
		if l.TLS {
			o.TLS = &listener.TLSOptions{CertFile: s.TLSCert, KeyFile: s.TLSKey, ClientCAFile: s.TLSClientCA,
				ClientAuth: s.TLSClientAuth, MinVersion: s.TLSMin, MaxVersion: s.TLSMax}
		}
		if l.SASL {
			o.Auth = b.authenticator(s)
		}
		list = append(list, o)
	}
	return list
}

// authenticator returns an Authenticator for these settings and the cluster's users.
func (b *Broker) authenticator(s config.Security) *auth.Authenticator {
	image := func() *metadata.Image { return b.controller.Image() } // the controller opens later
	return auth.New(auth.Options{Security: s, Image: image, Clock: b.deps.Clock, Logger: b.logger("server"),
		DelegationSecret: b.cfg.Delegation.Secret, Barrier: func(ctx context.Context) error { return b.controller.Barrier(ctx) }})
}

// shortSecretBytes is the length below which the secret for delegation tokens causes a warning. A
// token's holder has its ID and HMAC, and so can test guesses offline.
const shortSecretBytes = 16

func (b *Broker) startTokenSweep(ctx context.Context) error {
	if b.cfg.Delegation.Secret != "" {
		if len(b.cfg.Delegation.Secret) < shortSecretBytes {
			b.log.Warn(config.TokenSecretKey + " is short: a user with one token could guess it, and then use any token whose ID is known; " +
				"set one from `openssl rand -base64 32` on all nodes, which ends all tokens")
		}
		issuer := delegation.Issuer{Store: b.controller, Config: b.cfg.Delegation, Clock: b.deps.Clock}
		b.run(ctx, func(ctx context.Context) { issuer.Sweep(ctx, b.id, b.log) })
	}
	return nil
}
