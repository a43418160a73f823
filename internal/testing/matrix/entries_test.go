package matrix

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli"
	"chronik/internal/node/broker"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
)

// An entry is a row of one of the product's tables, such as "GET /v1/topics", "chronik topic list",
// "Metadata" or "topic setting retention.ms".

const (
	startsNodes     = "it starts nodes, and sends no request to a cluster"
	localFiles      = "it works on local files, and sends no request to a cluster"
	onlyPrints      = "it prints a text of the binary, and sends no request to a cluster"
	measures        = "it produces and fetches as fast as it can for a time, and fake time does not pass meanwhile"
	profiles        = "it profiles the whole process in real time, which all worlds share"
	partOfLogins    = "a client sends it only while it logs in, before it can name a topic"
	stoppedNodes    = "it works on the directory of a stopped node"
	needsDeadNode   = "it needs a node that is down, and all nodes of a world run"
	needsStop       = "it needs a link that has stopped at a fault of its source"
	needsNewCluster = "it needs a cluster without topics"
	needsMove       = "a move of a few records has ended before the next step"
	needsAccess     = "it needs a user, a role or an ACL, which no kind has"
	needsSetting    = "it needs a setting to reset, which no kind has"
	needsLogin      = "it needs a client that has logged in, and those of a world are anonymous"
)

// exemptions are the entries that the matrix does not run, with the reason.
var exemptions = map[string]string{
	"chronik start":                  startsNodes,
	"chronik dev":                    startsNodes,
	"chronik recover":                stoppedNodes,
	"chronik log dump":               localFiles,
	"chronik log verify":             localFiles,
	"chronik log reset-wal":          stoppedNodes,
	"chronik cert authority":         localFiles,
	"chronik cert client":            localFiles,
	"chronik cert cluster":           localFiles,
	"chronik cert node":              localFiles,
	"chronik cert show":              localFiles,
	"chronik tier check":             "it opens the bucket itself, and sends no request to a cluster",
	"chronik bench":                  measures,
	"chronik help":                   onlyPrints,
	"chronik version":                onlyPrints,
	"chronik completion":             onlyPrints,
	"chronik man":                    onlyPrints,
	"GET /debug/pprof/profile":       profiles,
	"GET /debug/pprof/trace":         profiles,
	"node setting broker.audit":      "it is a request that the check after each step makes, and so overwrites",
	"cluster setting region.promote": "it is a request that the nodes remove once they have acted; `chronik region promote` makes it",
	"cluster setting region.erases":  "it is a request that the nodes remove once they have acted; `chronik region erase` makes it",
	"SASLHandshake":                  partOfLogins,
	"SASLAuthenticate":               partOfLogins,
}

// alwaysRefused are the entries of which the matrix sees only refusals, with the reason.
var alwaysRefused = map[string]string{
	"DELETE /v1/nodes/{node}":              needsDeadNode,
	"chronik cluster unregister":           needsDeadNode,
	"chronik cluster remove":               needsDeadNode,
	"chronik group remove-member":          "it needs the ID of a member, which the coordinator chooses",
	"UnregisterBroker":                     needsDeadNode,
	"AddRaftVoter":                         "it needs a node that is no voter, and all nodes of a world are voters",
	"RemoveRaftVoter":                      "the request is generated, and names no voter",
	"DELETE /v1/moves/{topic}/{partition}": needsMove,
	"POST /v1/links/{link}/resume":         needsStop,
	"chronik link resume":                  needsStop,
	"chronik region follow":                needsNewCluster + "; the recipe of the standby runs it",
	"chronik region erase":                 "it needs a topic that has left the backup of a standby's primary",
	"chronik restore":                      needsNewCluster,
	"cluster setting bucket.directory":     needsNewCluster,
	"cluster setting region.restores":      needsNewCluster,
	"CreateDelegationToken":                needsLogin,
	"RenewDelegationToken":                 needsLogin,
	"ExpireDelegationToken":                needsLogin,
	"DescribeDelegationToken":              needsLogin,
	"topic setting chronik.table.message":  "it needs a table with a Protobuf schema, which no kind has",

	"StreamsGroupTopologyDescriptionUpdate": "chronik stores no descriptions, like Kafka without a plugin",

	"GET /console/acl-remove":     needsAccess,
	"POST /console/acl-remove":    needsAccess,
	"GET /console/role-remove":    needsAccess,
	"POST /console/role-remove":   needsAccess,
	"GET /console/user-delete":    needsAccess,
	"POST /console/user-delete":   needsAccess,
	"GET /console/group-unset":    needsSetting,
	"POST /console/group-unset":   needsSetting,
	"GET /console/node-unset":     needsSetting,
	"POST /console/node-unset":    needsSetting,
	"GET /console/move-cancel":    needsMove,
	"POST /console/move-cancel":   needsMove,
	"POST /console/user-password": needsAccess,
	"POST /console/link-resume":   needsStop,
	"POST /console/node-remove":   needsDeadNode,
}

func TestEveryEntryIsTested(t *testing.T) {
	tested := map[string]bool{}
	for _, o := range operations() {
		if len(o.steps) == 0 {
			t.Errorf("%s has no steps; a setting whose values do not follow from its type needs a row in settingValues", o.name)
			continue
		}
		tested[o.name] = true // a setting
		for _, s := range o.steps {
			checkSpelling(t, s)
			for _, entry := range s.entries() {
				tested[entry] = true
			}
		}
	}
	for _, entry := range entries() {
		switch _, exempt := exemptions[entry]; {
		case exempt && tested[entry]:
			t.Errorf("%s has a step; remove its exemption", entry)
		case !exempt && !tested[entry]:
			t.Errorf("%s has neither a step nor an exemption", entry)
		}
	}
	for _, table := range []map[string]string{exemptions, alwaysRefused} {
		for entry := range table {
			if !slices.Contains(entries(), entry) {
				t.Errorf("the product has no %s", entry)
			}
		}
	}
	t.Logf("%d routes, %d commands, %d APIs and %d settings, of which %d are exempt; %d operations, %d kinds, %d cells",
		len(routes()), len(commands()), len(kafkaapi.Table()), len(settings()), len(exemptions), len(operations()), len(kinds), len(allCells()))
}

// checkSpelling finds the mistakes in a step that a cell would take for refusals.
func checkSpelling(t *testing.T, s step) {
	if s.http != "" && routeOf(s.http) == "" {
		t.Errorf("%s: there is no such route, or its path has a parameter that subject.expand lacks", s.http)
	}
	if s.command != "" {
		if err := cli.Check(strings.Fields(new(subject).expand(s.command))); err != nil {
			t.Errorf("chronik %s: %v", s.command, err)
		}
	}
}

// entries returns the rows of all tables.
var entries = sync.OnceValue(func() []string {
	all := slices.Concat(routes(), consoleRoutes(), registryRoutes())
	for _, c := range commands() {
		all = append(all, c.path)
	}
	for _, api := range kafkaapi.Table() {
		all = append(all, api.Name())
	}
	for _, s := range settings() {
		all = append(all, s.String())
	}
	return all
})

// entries returns the routes, commands and APIs that a step uses.
func (s step) entries() (used []string) {
	if s.http != "" {
		used = append(used, routeOf(s.http))
	}
	if s.command != "" {
		used = append(used, commandOf(s.command).path)
	}
	for _, req := range requestsOf(s.kafka) {
		used = append(used, kmsg.NameForKey(req.Key()))
	}
	return append(used, s.routes...)
}

var routes = sync.OnceValue(func() []string { return web.Patterns(broker.Features(new(web.Node))) })

var router = sync.OnceValue(func() *http.ServeMux {
	mux := http.NewServeMux()
	for _, route := range routes() {
		mux.Handle(route, http.NotFoundHandler())
	}
	return mux
})

// routeOf returns the route of "METHOD PATH [BODY]", or "".
func routeOf(request string) string {
	method, path, _ := splitRequest(new(subject).expand(request))
	_, route := router().Handler(httptest.NewRequest(method, path, nil))
	if strings.Contains(path, "{") || route == "GET /" && path != "/" {
		return ""
	}
	return route
}

// command is a command that can run, with the flags that the matrix adds by itself.
type command struct {
	path                    string
	connects, asks, dryRuns bool
}

var commands = sync.OnceValue(func() (all []command) {
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		if exemptions[c.CommandPath()] != "" { // with its subcommands
			all = append(all, command{path: c.CommandPath()})
			return
		}
		// A command with subcommands only prints its help, unless it has flags of its own.
		if c.Runnable() && (!c.HasSubCommands() || c.LocalNonPersistentFlags().HasFlags()) {
			all = append(all, command{c.CommandPath(), c.Flag("bootstrap") != nil, c.Flag("yes") != nil, c.Flag("dry-run") != nil})
		}
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(cli.Root())
	return all
})

// commandOf returns the command of a command line.
func commandOf(line string) (found command) {
	for _, c := range commands() { // subcommands follow their parent
		if strings.HasPrefix("chronik "+line+" ", c.path+" ") {
			found = c
		}
	}
	return found
}
