package config

import (
	"cmp"
	"errors"
	"slices"
	"strings"
)

// Kerberos configures the mechanism GSSAPI. Package kerberos checks the values, and only for the
// listeners that enable the mechanism.
type Kerberos struct {
	Keytab    string
	Principal string // empty or AnyValue for all principals of Service
	Service   string
	Rules     string
	Profile   string // the path of krb5.conf; empty for the machine's
}

// The keys of Kerberos. Apart from the rules, they are also properties of clients.
const (
	KerberosKeytabKey    = "sasl.kerberos.keytab"
	KerberosPrincipalKey = "sasl.kerberos.principal"
	KerberosServiceKey   = "sasl.kerberos.service.name"
	KerberosProfileKey   = "sasl.kerberos.krb5.conf"
	KerberosRulesKey     = "sasl.kerberos.principal.to.local.rules"
)

var kerberosKeys = []Key{
	text(KerberosKeytabKey, "", func(c *Config) *string { return &c.Kerberos.Keytab }, nil,
		"The keytab that verifies the tickets of GSSAPI clients. It can be replaced while the node runs. "+
			"The option keyTab of a Krb5LoginModule in sasl.jaas.config sets it, too.").own(),
	text(KerberosPrincipalKey, "", func(c *Config) *string { return &c.Kerberos.Principal }, nil,
		"The principal whose keys in the keytab verify tickets. The option principal of a Krb5LoginModule sets it, too.").own(),
	text(KerberosServiceKey, "", func(c *Config) *string { return &c.Kerberos.Service }, nil,
		"The Kerberos service name, kafka by default. Unless sasl.kerberos.principal is set, tickets are accepted for every NAME/HOST "+
			"principal in the keytab with this name."),
	text(KerberosProfileKey, "", func(c *Config) *string { return &c.Kerberos.Profile }, nil,
		"The krb5.conf file to read default_realm and clockskew from. The default is KRB5_CONFIG, or /etc/krb5.conf if it exists.").own(),
	{Name: KerberosRulesKey, Type: List, Default: "DEFAULT",
		Doc: "Rules that map Kerberos principals to user names: `RULE:[PARTS:FORMAT](MATCH)s/FROM/TO/` or DEFAULT (the first part of a " +
			"principal of the default realm), separated by commas. The first rule that applies is used.",
		set: func(c *Config, value string) error {
			c.Kerberos.Rules = value
			return nil
		}},
}

var errNoKeytab = errors.New("GSSAPI needs " + KerberosKeytabKey + ", or a Krb5LoginModule with keyTab in sasl.jaas.config")

// lacksKeytab reports whether a listener has GSSAPI, but no keytab unless variables name one.
func lacksKeytab(src Sources) bool {
	_, err := collect(src, forImages{}).config(src.Host)
	return errors.Is(err, errNoKeytab)
}

// OffersKerberos reports whether a listener has GSSAPI.
func (c *Config) OffersKerberos() bool {
	for i, l := range c.Kafka {
		if l.SASL && slices.Contains(c.SecurityOf(i).Mechanisms, GSSAPI) {
			return true
		}
	}
	return false
}

// kerberosHost returns the name that listener i, which is bound to host, advertises in place of an
// IP address, or "". Clients request their tickets for the advertised host. For all interfaces,
// Kafka advertises the machine's full name, which therefore is that in the principal.
func (c *Config) kerberosHost(i int, host string) string {
	if !c.Kafka[i].SASL {
		return ""
	}
	switch s := c.SecurityOf(i); {
	case !slices.Contains(s.Mechanisms, GSSAPI):
	case host == "localhost":
		return host
	case unspecified(host):
		name, _, _ := strings.Cut(s.Kerberos.Principal, "@")
		_, name, _ = strings.Cut(name, "/")
		return name
	}
	return ""
}

// IsKerberosModule reports whether a value of sasl.jaas.config is a Krb5LoginModule.
func IsKerberosModule(module string) bool {
	words := strings.Fields(module)
	return len(words) > 0 && strings.HasSuffix(words[0], "Krb5LoginModule")
}

// kerberosLines returns the settings that a login module stands for, with a listener's prefix or
// none. There are none unless it is a Krb5LoginModule with a keytab.
func kerberosLines(prefix, module, place string) []variable {
	options, err := JAASOptions(module)
	if err != nil || !IsKerberosModule(module) || options["keyTab"] == "" {
		return nil
	}
	lines := []variable{
		{name: place, key: prefix + KerberosKeytabKey, value: options["keyTab"]},
		{name: place, key: prefix + KerberosPrincipalKey, value: cmp.Or(options["principal"], AnyValue)},
	}
	if service := options["serviceName"]; service != "" {
		lines = append(lines, variable{name: place, key: prefix + KerberosServiceKey, value: service})
	}
	return lines
}

// ofKerberos is ofListener for a setting listener.name.NAME.gssapi.KEY. The listener's other
// settings must have been assigned, because they say whether it uses the mechanism.
func (t *translator) ofKerberos(name string, prefixes []string) {
	const enabled = "sasl.enabled.mechanisms"
	switch i := listenerOf(strings.ToLower(name), prefixes); {
	case !strings.Contains(strings.ToUpper(cmp.Or(t.own[prefixes[i]+enabled].Value, t.own[enabled].Value)), GSSAPI):
		t.ignore(name, "GSSAPI is not in "+enabled)
	case hasUsers(name):
		module := t.own[name]
		lines := kerberosLines(prefixes[i], module.Value, name)
		if _, err := JAASOptions(module.Value); err != nil {
			t.fail(name, "%w", err)
		} else if lines == nil {
			t.fail(name, `want a Krb5LoginModule with the option keyTab="FILE"`)
		}
		for _, line := range lines { // as in Kafka, it overrides the listener's section of a JAAS file
			t.own[line.key] = Setting{Value: line.value, Place: module.Place}
		}
		delete(t.own, name)
	default:
		t.ofListener(name, prefixes)
	}
}

// profileOption matches the JVM's option for krb5.conf.
var profileOption = lazyRegexp(`-Djava\.security\.krb5\.conf=["']?([^\s"']+)`)

// profileLines returns the setting that the JVM's options in a variable stand for, if any.
func profileLines(v variable) (lines []variable) {
	for _, match := range profileOption().FindAllStringSubmatch(v.value, -1) { // the last one wins
		lines = []variable{{name: v.name, key: KerberosProfileKey, value: match[1]}}
	}
	return lines
}
