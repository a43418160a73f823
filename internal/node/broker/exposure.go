package broker

import (
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/wall"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// This file reports what a node leaves open because a setting is missing. Closing it by default
// would cut off running nodes or clients, which the node cannot tell from intruders. So each report
// ends when the setting is given, with either value.

func (b *Broker) checkClusterPort(_ *web.Request, problems *health.Builder) {
	const so = ", so everyone who reaches the port can join as a node, read all data and set passwords"
	switch {
	case b.protection.LeavesClusterPortOpen():
		problems.Add(health.Finding{Kind: &health.OpenClusterPort, Why: "cluster.tls is not set" + so})
	case b.protection.OnlyPrefersClusterTLS():
		problems.Add(health.Finding{Kind: &health.OpenClusterPort, Why: "cluster.tls is still prefer" + so})
	}
}

// checkOpenMetrics is silent if a Kafka listener tells the same names to everyone.
func (b *Broker) checkOpenMetrics(_ *web.Request, problems *health.Builder) {
	_, decided := b.cfg.Given()[config.AuthorizeReadsKey]
	reachable := b.cfg.HTTP != "" && (!config.Loopback(b.cfg.HTTP) || b.cfg.HTTPPublicURL != "")
	needsLogin := b.authenticates() && !b.admitsAnonymous(false)
	if reachable && needsLogin && !decided && !b.cfg.HTTPAuthorizeReads {
		problems.Add(health.Finding{Kind: &health.OpenMetrics,
			Why: "Kafka clients on other hosts must log in, but without acl=true, /metrics needs no login"})
	}
}

// creatorsNamedMax limits the users that checkTokensOfOthers names.
const creatorsNamedMax = 5

// checkTokensOfOthers is silent while all users create only their own tokens, as Spark does.
func (b *Broker) checkTokensOfOthers(_ *web.Request, problems *health.Builder) {
	if !b.cfg.OmitsACL() || b.cfg.Delegation.Secret == "" {
		return
	}
	now, creators := wall.Now(b.deps.Clock), map[string]bool{}
	for _, t := range b.controller.Image().Tokens() {
		if t.Requester != t.Owner && !t.Expired(now) {
			creators[fmt.Sprintf("%q for %q", web.Clip(t.Requester), web.Clip(t.Owner))] = true
		}
	}
	if len(creators) > 0 {
		named := human.List(slices.Sorted(maps.Keys(creators)), creatorsNamedMax)
		problems.Add(health.Finding{Kind: &health.OpenTokens, Why: "valid tokens were created by " + named})
	}
}

// TrustsLocalClients reports whether clients may change everything over HTTP just because they
// seem to be on this host, as those of a tunnel do.
func (b *Broker) TrustsLocalClients() bool {
	return b.admin != nil && !b.cfg.Access.Control && b.admin.AllowsLocalChanges()
}
