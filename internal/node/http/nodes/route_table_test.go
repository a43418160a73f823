package nodes

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// routeRow is a row of the table of routes in docs/reference/http.md.
type routeRow struct {
	task string
	// routes are separated by commas. A route that ends in * stands for all with that prefix.
	routes string
	// needs are keys of permissionTexts. TestRoutesForEachCaller compares them with real responses.
	needs string
}

// permissionTexts say in the manual's words what a caller needs. A † marks the routes that require
// a login regardless of http.reads.authorize.
var permissionTexts = map[string]string{
	"nothing":    "none, and no login",
	"known":      "none",
	"describe":   "DESCRIBE cluster",
	"metrics":    "DESCRIBE cluster, with [exceptions](security.md#metrics-and-status)",
	"status":     "DESCRIBE cluster, with [exceptions](security.md#metrics-and-status)",
	"view":       "filtered",
	"topic":      "DESCRIBE topic",
	"keys":       "DESCRIBE_CONFIGS topic",
	"group":      "DESCRIBE group",
	"id":         "DESCRIBE transactional ID",
	"login":      "none †",
	"read":       "READ topic †",
	"subject":    "DESCRIBE [the subject's topic](registry.md#security) †",
	"access":     "DESCRIBE cluster †",
	"configs":    "DESCRIBE_CONFIGS cluster †",
	"group-keys": "DESCRIBE_CONFIGS group †",
	"letters":    "as for [`chronik queue`](queues.md#retries) †",
	"change":     "[as over Kafka](#who-may-change-the-cluster)",
}

// otherChanges stands for the routes below /v1 that no row names and whose method is not GET.
const otherChanges = "other `POST`, `PUT`, `PATCH` and `DELETE` requests below `/v1`"

var routeRows = []routeRow{
	{"[check health](monitoring.md#health-checks)", "GET /, GET /healthz, GET /readyz", "nothing"},
	{"read [metrics](metrics.md)", "GET /metrics", "metrics"},
	{"[list cluster problems](#list-cluster-problems)", "GET /v1/health", "view"},
	{"[show traffic and clients](#show-traffic-and-clients)", "GET /v1/clients, GET /v1/client-metrics, GET /v1/racks", "view"},
	{"", "GET /v1/rates", "describe"},
	{"[show the nodes](#show-the-nodes)", "GET /v1/cluster, GET /v1/differences, GET /v1/may-stop/NODE", "status"},
	{"[show topics and partitions](#show-topics-and-partitions)", "GET /v1/topics, GET /v1/topic-summaries, GET /v1/replica-sizes", "view"},
	{"", "GET /v1/topics/TOPIC, GET /v1/topics/TOPIC/partitions, GET /v1/explain/TOPIC/PARTITION", "topic"},
	{"[show settings](#show-settings)", "GET /v1/topics/TOPIC/config", "keys"},
	{"", "GET /v1/group-configs/GROUP", "group-keys"},
	{"", "GET /v1/nodes/NODE/config", "configs"},
	{"[show schemas](#show-schemas)", "GET /v1/subjects", "login"},
	{"", "GET /v1/subjects/SUBJECT, GET /v1/subjects/SUBJECT/example", "subject"},
	{"[show consumer groups](#show-consumer-groups)", "GET /v1/consumer-groups", "view"},
	{"", "GET /v1/consumer-groups/GROUP, GET /v1/lag/GROUP", "group"},
	{"", "GET /v1/groups", "describe"},
	{"", "GET /v1/groups/GROUP", "describe group"},
	{"[wait for a pause](#pause-a-group)", "GET /v1/group-pauses/GROUP", "group"},
	{"[see who has read a record](#show-who-has-read-a-record)", "GET /v1/readers/TOPIC/PARTITION/OFFSET", "topic"},
	{"[list and retry dead letters](#dead-letters)", "GET /v1/dead-letters/GROUP", "letters"},
	{"", "PATCH /v1/dead-letters/GROUP", "letters change"},
	{"[show transactions](#show-transactions)", "GET /v1/transactions", "view"},
	{"", "GET /v1/transactions/ID", "id"},
	{"[check the integrity of replicas](#check-the-integrity-of-replicas)", "GET /v1/audit", "describe"},
	{"[plan and monitor reassignments](#plan-and-follow-moves)", "GET /v1/rebalance, GET /v1/rebalance/progress", "describe"},
	{"[watch the cluster](#watch-the-cluster)", "GET /v1/timeline, GET /v1/events", "describe"},
	{"list [migration links](migration.md), and show their progress", "GET /v1/links, GET /v1/links/LINK", "describe"},
	{"[show users, ACLs and quotas](#users-acls-and-quotas)", "GET /v1/users, GET /v1/roles, GET /v1/acls", "access"},
	{"", "GET /v1/acls/why", "access configs"},
	{"", "GET /v1/quotas", "configs"},
	{"", "GET /v1/permissions", "known"},
	{"[read records](http-records.md#read)", "GET /v1/topics/TOPIC/records, GET /v1/topics/TOPIC/records/PARTITION/OFFSET, " +
		"GET /v1/topics/TOPIC/records/PARTITION/OFFSET/PART, GET /v1/topics/TOPIC/stream, GET /v1/topics/TOPIC/export", "read"},
	{"[search records](../features/search.md#over-http)", "GET /v1/search, GET /v1/trace", "read"},
	{"[count records, and get the current values of keys](search.md#counts-over-http)",
		"GET /v1/topics/TOPIC/count, GET /v1/topics/TOPIC/latest, GET /v1/topics/TOPIC/latest/export", "read"},
	{"[produce records](http-records.md#produce)", "POST /v1/topics/TOPIC/records", "change"},
	{"[copy records](http-records.md#copy)", "POST /v1/topics/TOPIC/copy", "read change"},
	{"[erase records](erasure.md#over-http)", "POST /v1/erasures", "read change"},
	{"", "GET /v1/erasures, GET /v1/erasures/ERASURE", "view"},
	{"use [Confluent's REST Proxy](http-records.md#confluents-rest-proxy)", "POST /topics/*, POST /v3/clusters/*", "change"},
	{"", "GET /topics, GET /v3/clusters*", "view"},
	{"", "GET /topics/TOPIC", "topic"},
	{"[change the cluster](#changes)", otherChanges, "change"},
	{"[inspect the bucket](#inspect-the-bucket)",
		"GET /v1/tier/verify, GET /v1/backups, GET /v1/backups/topics, GET /v1/region, GET /v1/tables", "describe"},
	{"", "GET /v1/tables/TOPIC", "describe topic"},
	{"[query tables](tables.md#queries)", "GET /iceberg/v1/namespaces/NAMESPACE/tables/TABLE", "view read"},
	{"", "GET /iceberg/v1/*", "view"},
	{"look up all parameters, fields and errors (OpenAPI 3.1)", "GET /v1/openapi.json", "describe"},
	{"[profile a node](#profile-a-node)", "GET /debug/pprof/*", "describe"},
}

var pathParameter = regexp.MustCompile(`\{\w+\}`)

// asInManual writes a route's parameters as the manual does: GET /v1/topics/TOPIC.
func asInManual(route string) string {
	return pathParameter.ReplaceAllStringFunc(route, func(p string) string {
		return strings.ToUpper(strings.Trim(p, "{}"))
	})
}

// rowOf returns the first row that covers a route, and the entry of the row that does.
func rowOf(route string) (row routeRow, entry string, found bool) {
	route = asInManual(route)
	for _, row := range routeRows {
		for entry := range strings.SplitSeq(row.routes, ", ") {
			prefix, isPrefix := strings.CutSuffix(entry, "*")
			if entry == route || isPrefix && strings.HasPrefix(route, prefix) {
				return row, entry, true
			}
		}
	}
	method, path, _ := strings.Cut(route, " ")
	if method == http.MethodGet || !strings.HasPrefix(path, "/v1/") {
		return routeRow{}, "", false
	}
	i := slices.IndexFunc(routeRows, func(r routeRow) bool { return r.routes == otherChanges })
	return routeRows[i], otherChanges, true
}

// documentedNeeds returns what each route needs according to routeRows.
func documentedNeeds() map[string][]string {
	needs := map[string][]string{}
	for _, route := range allRoutes() {
		if row, _, found := rowOf(route); found {
			needs[route] = strings.Fields(row.needs)
		}
	}
	return needs
}

// TestRouteTable fails if the table in docs/reference/http.md is out of date.
func TestRouteTable(t *testing.T) {
	used := map[string]bool{}
	for _, route := range allRoutes() {
		_, entry, found := rowOf(route)
		if !found {
			t.Errorf("routeRows does not say what %s needs", route)
		}
		used[entry] = true
	}
	const head = "| task | routes | permission |\n| --- | --- | --- |\n"
	var table strings.Builder
	table.WriteString(head)
	for _, row := range routeRows {
		routes := row.routes
		if routes != otherChanges {
			for entry := range strings.SplitSeq(routes, ", ") {
				if !used[entry] {
					t.Errorf("routeRows: there is no route %s", entry)
				}
			}
			routes = "`" + strings.NewReplacer(", ", "`, `", "*", "…").Replace(routes) + "`"
		}
		var permissions []string
		for need := range strings.FieldsSeq(row.needs) {
			permissions = append(permissions, permissionTexts[need])
		}
		fmt.Fprintf(&table, "| %s | %s | %s |\n", row.task, routes, strings.Join(permissions, "; "))
	}

	const file = "../../../../docs/reference/http.md"
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(page), head)
	if !found {
		t.Fatalf("%s has no table of routes", file)
	}
	_, after, _ := strings.Cut(rest, "\n\n")
	want := before + table.String() + "\n" + after
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("the table of routes in %s is out of date: run make docs", file)
	}
}
