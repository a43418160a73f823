package clusterapi

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// SettingsPath is where nodes ask each other for [API.Settings]. It is not a public route. So the
// digests never reach a client, and the answer does not depend on the access control settings that
// are being compared.
const SettingsPath = "/node/settings"

// sharedPrefixes are the prefixes of the keys that must be equal on all nodes. Each node applies
// its own value, so a difference would make a client's permissions, limits or data depend on the
// node that serves it. Keys that only tune a node, and the defaults that are stored in a new topic,
// may differ.
var sharedPrefixes = []string{
	"delegation.token.", "ssl.principal.mapping.rules",
	"auto.create.topics.enable", "delete.topic.enable", "schemas.safe.delete", "bucket.conditional.writes", "bucket.encryption.key",
	"group.", "errors.deadletterqueue.", "offsets.retention.minutes",
	"transaction.max.timeout.ms", "transaction.partition.verification.enable", "transactional.id.expiration.ms", "producer.id.expiration.ms",
	"min.insync.replicas", "message.max.bytes", "log.message.timestamp.",
	"log.local.retention.", "log.cleaner.delete.retention.ms", "log.cleaner.min.compaction.lag.ms",
}

// mustBeEqual reports whether [API.Settings] compares a key that can change at run time.
func mustBeEqual(key string) bool {
	return slices.Contains([]string{"log.retention.ms", "log.retention.bytes", "log.cleanup.policy", "log.sync"}, key) || hasSharedPrefix(key)
}

func hasSharedPrefix(key string) bool {
	k := config.BrokerKey(key)
	return k != nil && k.NoEffect == "" && slices.ContainsFunc(sharedPrefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// Settings returns a digest of each setting that must be equal on all nodes. It leaves out
// those that the node does not know yet, or that do not matter to it.
func (a *API) Settings() health.Settings {
	img, access := a.Kafka.Store.Image(), a.Kafka.Authorizer
	values := health.Settings{"acl": strconv.FormatBool(access != nil)}
	if access != nil {
		all := slices.AppendSeq(img.ACLs().SuperUsers(), maps.Keys(access.SuperUsers))
		values["super.users"] = setOf(all)
		values["allow.everyone.if.no.acl.found"] = strconv.FormatBool(access.AllowUncovered)
	}
	if digest, _ := a.ApplyFile(); digest != "" || a.Kafka.Static.ApplyFile == "" {
		values[health.ApplyFileKey] = digest // compare the file's content, since its path may differ between nodes
	}
	// Compare the effective retention defaults, because several keys can set each of them. They
	// matter because each node deletes records according to its own defaults.
	kept := a.Kafka.Config.Load().Topic
	values["log.retention.ms"], values["log.retention.bytes"] = fmt.Sprint(kept.RetentionMillis), fmt.Sprint(max(kept.RetentionBytes, -1))
	values["log.cleanup.policy"] = fmt.Sprint(kept.CleanupPolicy.Delete, kept.CleanupPolicy.Compact)
	values["log.sync"] = fmt.Sprint(kept.Sync)
	addLogins(values, a.Kafka.Static)
	keys := config.BrokerKeys()
	for i := range keys {
		k := &keys[i]
		if hasSharedPrefix(k.Name) {
			values[k.Name] = canonical(k.Type, a.Kafka.Setting(k.Name))
		}
	}
	for name, value := range values {
		mac := hmac.New(sha256.New, auth.ClusterSecret(img))
		mac.Write([]byte("setting 1\x00" + name + "\x00" + value))
		values[name] = hex.EncodeToString(mac.Sum(nil)[:16])
	}
	return values
}

// addLogins adds the settings that decide who can log in, and as whom. A listener can override the
// keys, so each value is the set of those that the node's listeners use. A node without such a
// listener contributes the node-wide keys.
func addLogins(values health.Settings, cfg *config.Config) {
	var sasl, tls []config.Security
	for i, l := range cfg.Kafka {
		if l.SASL {
			sasl = append(sasl, cfg.SecurityOf(i))
		} else if l.TLS {
			tls = append(tls, cfg.SecurityOf(i))
		}
	}
	add := func(key string, listeners []config.Security, value func(config.Security) any) {
		if listeners == nil {
			listeners = []config.Security{cfg.Security}
		}
		all := lists.Map(listeners, func(s config.Security) string { return fmt.Sprintf("%#v", value(s)) })
		values[key] = setOf(all)
	}
	add("ssl.client.auth", tls, func(s config.Security) any { return s.TLSClientAuth })
	add("sasl.enabled.mechanisms", sasl, func(s config.Security) any { return setOf(s.Mechanisms) })
	// A password prints as redacted, so convert the map to plain strings, or all values would
	// compare equal.
	add("sasl.jaas.config", sasl, func(s config.Security) any { return fmt.Sprintf("%q", map[string]string(s.Users)) })
	add(config.KerberosRulesKey, sasl, func(s config.Security) any { return config.SplitList(s.Kerberos.Rules) })
	add("connections.max.reauth.ms", sasl, func(s config.Security) any { return max(s.SessionMax, 0) })
	add("sasl.oauthbearer.expected.issuer", sasl, func(s config.Security) any { return s.OAuth.Issuer })
	add("sasl.oauthbearer.expected.audience", sasl, func(s config.Security) any { return setOf(s.OAuth.Audience) })
	add(config.SubjectClaimKey, sasl, func(s config.Security) any { return s.OAuth.SubjectClaim })
	add(config.RolesClaimKey, sasl, func(s config.Security) any { return s.OAuth.RolesClaim })
	add(config.RequiredClaimsKey, sasl, func(s config.Security) any { return fmt.Sprintf("%q", s.OAuth.Required) })
	add("sasl.oauthbearer.clock.skew.seconds", sasl, func(s config.Security) any { return s.OAuth.Skew })
	add("sasl.oauthbearer.jwks.endpoint.url", sasl, func(s config.Security) any {
		if _, isFile := config.FileOfURL(s.OAuth.KeysURL); isFile {
			return "file:" // the path may differ between nodes
		}
		return s.OAuth.KeysURL
	})
	if cfg.HTTP != "" {
		// If the key is not set, HTTP reads need the same login as the Kafka port. That is a third
		// value, different from true and false.
		values[config.AuthorizeReadsKey] = canonical(config.Boolean, cfg.Given()[config.AuthorizeReadsKey].Value)
		values[config.ChangesKey] = fmt.Sprint(cfg.HTTPChanges)
		addSignOn(values, cfg)
	}
}

// addSignOn adds the settings of single sign-on. The client's secret may differ: providers accept
// two while one replaces the other.
func addSignOn(values health.Settings, cfg *config.Config) {
	values[config.SignOnClientKey] = cfg.SignOn.ClientID
	if cfg.SignOn.ClientID != "" {
		tokens := cfg.SignOnTokens()
		values[config.SignOnIssuerKey] = tokens.Issuer
		values[config.SignOnSubjectKey] = tokens.SubjectClaim
		values[config.SignOnRolesKey] = tokens.RolesClaim
		values[config.SignOnRequiredKey] = fmt.Sprintf("%q", tokens.Required)
		values[config.SignOnScopesKey] = setOf(append([]string{"openid"}, cfg.SignOn.Scopes...))
		values[config.SignOnTokenKey] = strconv.FormatBool(cfg.SignOn.AccessToken)
	}
}

// setOf returns the same text for all lists with the same elements.
func setOf(list []string) string {
	return fmt.Sprintf("%q", lists.Set(list))
}

// canonical normalizes a value, so that equivalent spellings compare as equal.
func canonical(t config.Type, value string) string {
	switch value = strings.TrimSpace(value); t {
	case config.Boolean:
		return strings.ToLower(value)
	case config.List:
		return strings.Join(lists.Set(config.SplitList(strings.ToLower(value))), ",")
	case config.Short, config.Int, config.Long:
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			return strconv.FormatInt(n, 10)
		}
	}
	return value
}

// Differences compares the settings of all running nodes.
func (a *API) Differences(r *web.Request) api.DifferencesView {
	settings, silent := web.AskLive(r, SettingsPath, func(context.Context) health.Settings { return a.Settings() })
	return api.DifferencesView{Differences: health.Differences(settings), Missing: web.MissingNodes(silent)}
}
