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
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// SettingsPath is where nodes ask each other for [API.Settings]. It is no route: the
// digests never reach a client, and the answer does not depend on the keys for access control that
// it compares. Earlier releases respond with 404.
const SettingsPath = "/node/settings"

// sharedPrefixes begin the keys with which a client would be treated differently from node to node.
var sharedPrefixes = []string{
	"group.share.", "errors.deadletterqueue.", "group.coordinator.rebalance.protocols", "delegation.token.", "ssl.principal.mapping.rules",
}

// Settings returns a digest of each setting that must be equal on all nodes. It leaves out
// those that the node does not know yet, or that do not matter to it.
func (a *API) Settings() health.Settings {
	img, access := a.Kafka.Store.Image(), a.Kafka.Authorizer
	values := health.Settings{"acl": strconv.FormatBool(access != nil)}
	if access != nil {
		all := slices.AppendSeq(img.ACLs().SuperUsers(), maps.Keys(access.SuperUsers))
		values["super.users"] = fmt.Sprintf("%q", slices.Compact(slices.Sorted(slices.Values(all))))
		values["allow.everyone.if.no.acl.found"] = strconv.FormatBool(access.AllowUncovered)
	}
	if digest, _ := a.ApplyFile(); digest != "" || a.Kafka.Static.ApplyFile == "" {
		values[health.ApplyFileKey] = digest // of the content; the path may differ
	}
	// Each node deletes records by its own defaults, each of which several keys can set.
	kept := a.Kafka.Config.Load().Topic
	values["log.retention.ms"], values["log.retention.bytes"] = fmt.Sprint(kept.RetentionMillis), fmt.Sprint(max(kept.RetentionBytes, -1))
	values["log.cleanup.policy"] = fmt.Sprint(kept.CleanupPolicy.Delete, kept.CleanupPolicy.Compact)
	keys := config.BrokerKeys()
	for i := range keys {
		k := &keys[i]
		if k.NoEffect == "" && slices.ContainsFunc(sharedPrefixes, func(p string) bool { return strings.HasPrefix(k.Name, p) }) {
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

// canonical returns one spelling for all values of a type that mean the same.
func canonical(t config.Type, value string) string {
	switch value = strings.TrimSpace(value); t {
	case config.Boolean:
		return strings.ToLower(value)
	case config.List:
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(config.SplitList(strings.ToLower(value))))), ",")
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
