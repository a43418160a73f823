package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const kafkaSecurity = "org.apache.kafka.common.security."

// loginPlugins are Kafka's keys for classes that decide who a client is. Each has the classes of
// Kafka itself, whose rules every node follows.
var loginPlugins = map[string]struct {
	classes []string
	instead string
}{
	"principal.builder.class": {
		[]string{
			kafkaSecurity + "authenticator.DefaultKafkaPrincipalBuilder",
			kafkaSecurity + "auth.DefaultPrincipalBuilder",
		},
		"ssl.principal.mapping.rules, sasl.kerberos.principal.to.local.rules or sasl.oauthbearer.sub.claim.name",
	},
	"sasl.oauthbearer.jwt.validator.class": {
		[]string{
			kafkaSecurity + "oauthbearer.DefaultJwtValidator",
			kafkaSecurity + "oauthbearer.BrokerJwtValidator",
			kafkaSecurity + "oauthbearer.ClientJwtValidator",
		},
		"sasl.oauthbearer.required.claims or sasl.oauthbearer.sub.claim.name",
	},
}

// CheckLoginPlugin refuses a class that would decide who a client is, if logins or ACLs are on.
// Ignoring it would apply the rules to other people than their author meant. The name may be that
// of a single listener. [Config.WithDynamic] does not ask, so that a stored value stops no node.
func (c *Config) CheckLoginPlugin(name, value string) error {
	value = strings.TrimSpace(value)
	if value == "" || !c.Access.Control && c.AuthenticatingListeners() == 0 {
		return nil
	}
	for key, plugin := range loginPlugins {
		if strings.HasSuffix(strings.ToLower(name), key) && !slices.Contains(plugin.classes, value) {
			return fmt.Errorf("%s: %q is not supported: there are no plug-ins, so logins and ACLs would not "+
				"follow its rules. Remove the setting, and state the rules with %s", name, value, plugin.instead)
		}
	}
	return nil
}

// checkLoginPlugins checks the settings given at start, except those of listeners that clients do
// not use.
func (c *Config) checkLoginPlugins(given map[string]Setting) error {
	prefixes := listenerPrefixes(c.Kafka)
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if strings.HasPrefix(name, listenerPrefix) && listenerOf(strings.ToLower(name), prefixes) < 0 {
			continue
		}
		if err := c.CheckLoginPlugin(name, given[name].Value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", given[name].Place, err))
		}
	}
	return errors.Join(errs...)
}
