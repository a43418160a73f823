package config

import "time"

// Delegation configures delegation tokens (KIP-48).
type Delegation struct {
	Secret        Secret        // empty if there are no tokens
	MaxLifetime   time.Duration // from the creation
	RenewPeriod   time.Duration // from the creation or a renewal
	SweepInterval time.Duration // between removals of expired tokens
}

// Secret is text that is not printed.
type Secret string

func (Secret) String() string { return "[hidden]" }

// GoString implements fmt.GoStringer.
func (s Secret) GoString() string { return s.String() }

// TokenSecretKey is the key that enables delegation tokens.
const TokenSecretKey = "delegation.token.secret.key"

var tokenKeys = []Key{
	{Name: TokenSecretKey, Type: Password,
		Doc: "The secret from which the passwords of delegation tokens are derived; without it, there are no tokens. " +
			"Set the same long random text on all nodes, in a file or the environment. A new secret invalidates all tokens.",
		set: func(c *Config, value string) error {
			c.Delegation.Secret = Secret(value)
			return nil
		}},
	duration("delegation.token.max.lifetime.ms", Long, 7*24*hour, 1, func(c *Config) *time.Duration { return &c.Delegation.MaxLifetime },
		"The time after its creation beyond which a delegation token cannot be renewed, in milliseconds."),
	duration("delegation.token.expiry.time.ms", Long, 24*hour, 1, func(c *Config) *time.Duration { return &c.Delegation.RenewPeriod },
		"The time after its creation or renewal at which a delegation token expires, in milliseconds."),
	duration("delegation.token.expiry.check.interval.ms", Long, hour, 1, func(c *Config) *time.Duration { return &c.Delegation.SweepInterval },
		"The interval at which expired delegation tokens are removed, in milliseconds. Logins fail from the expiry on."),
}
