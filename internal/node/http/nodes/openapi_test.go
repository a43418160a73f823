package nodes

import (
	"bytes"
	"compress/gzip"
	"errors"
	"maps"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"chronik/internal/node/http/api"
	"chronik/internal/node/http/openapi"
)

// operation documents a route of /v1. The test adds what follows from the method and the path.
type operation struct {
	summary  string
	query    []parameter
	body     any // a value of the type of the request's body
	response any // a value of the type of the response's body
	problem  any // a value of the type of the body of errors; Problem if nil
	errors   []int
	// complete changes the generated responses, for an operation that differs from the others.
	complete func(g *generator, responses object)
}

type parameter struct{ name, kind, description string }

// object is a JSON object of the document.
type object map[string]any

var lastEventID = parameter{"Last-Event-ID", "header", "The id of the last event that the client received."}

var linkParameters = []parameter{
	{"topic", "string", "List only this topic. The other fields are still those of the whole link."},
	{"partitions", "boolean", "With false, the topics are listed without their partitions."},
}

func listParameters(sort string) []parameter {
	return []parameter{
		{"name", "string", "Only names that contain this text, in any case."},
		{"state", "string", "Only those in this state; repeatable."},
		{"sort", "string", sort},
		{"after", "string", "Continue here: the field next of the previous page."},
		{"limit", "integer", "The maximum number of rows, 1 to 10000; 100 by default."},
	}
}

// operations must contain each route, with method and path as in OpenAPI.
var operations = map[string]operation{
	"GET /v1/users": {summary: "The users with passwords, sorted by name", response: api.UsersView{}, errors: []int{400}, query: []parameter{
		{"contains", "string", "Only users whose name contains this text."},
		{"after", "string", "Only users after this name: the field next of the previous page."},
		{"limit", "integer", "The maximum number of users, 1 to 10000; 1000 by default."}}},
	"POST /v1/users":          {summary: "Add a user", body: api.NewUser{}},
	"PATCH /v1/users/{user}":  {summary: "Change the password of a user", body: api.UserChange{}},
	"DELETE /v1/users/{user}": {summary: "Delete a user; the user's ACLs stay"},
	"GET /v1/acls": {summary: "The ACLs", response: api.RulesView{}, errors: []int{400}, query: []parameter{
		{"user", "string", "Only the ACLs that name this user."},
		{"contains", "string", "Only ACLs whose principal or resource name contains this text."},
		{"skip", "integer", "The number of ACLs on previous pages."},
		{"limit", "integer", "The maximum number of ACLs, 1 to 10000; 1000 by default."}}},
	"POST /v1/acls":   {summary: "Add ACLs", body: api.RuleSelection{}},
	"DELETE /v1/acls": {summary: "Remove ACLs", body: api.RuleSelection{}},
	"GET /v1/roles": {summary: "The roles that have members or ACLs", response: api.RolesView{}, errors: []int{400}, query: []parameter{
		{"user", "string", "Only the roles of which this user is a member."}}},
	"POST /v1/roles":   {summary: "Add members to a role", body: api.RoleMembers{}},
	"DELETE /v1/roles": {summary: "Remove members from a role", body: api.RoleMembers{}},
	"GET /v1/acls/why": {summary: "Whether a user may run an operation, and which ACL decides", response: api.DecisionsView{}, errors: []int{400}, query: []parameter{
		{"user", "string", "The user; required."},
		{"role", "string", "A role that the user's OAuth token claims; repeatable."},
		{"operation", "string", "The operation, such as read; required, and repeatable."},
		{"topic", "string", "A topic; repeatable."},
		{"group", "string", "A consumer group; repeatable."},
		{"transactional_id", "string", "A transactional ID; repeatable."},
		{"cluster", "boolean", "The cluster."},
		{"host", "string", "The IP address of the client."}}},
	"GET /v1/permissions": {summary: "Which requests the client would be refused; none of them runs", response: api.PermissionsView{}, errors: []int{400}, query: []parameter{
		{"request", "string", "A method, a path, and the fields of the body on which the permission depends, with spaces between them; repeatable, up to 1000 times."}}},
	"GET /v1/quotas":   {summary: "The quotas of clients", response: api.QuotasView{}, errors: []int{400}},
	"PATCH /v1/quotas": {summary: "Set and remove quotas of a user, a client ID or an IP address", body: api.QuotaChange{}},

	"GET /v1/openapi.json": {summary: "This document", response: object{}},
	"GET /v1/cluster":      {summary: "The nodes and the number of partitions with problems", response: api.ClusterView{}},
	"PATCH /v1/cluster":    {summary: "Raise the cluster level after all nodes are upgraded", body: api.ClusterChange{}},
	"GET /v1/topics": {summary: "Topics, sorted by name", response: api.TopicsView{}, errors: []int{400}, query: []parameter{
		{"after", "string", "Only topics after this name: the field next of the previous page."},
		{"limit", "integer", "The maximum number of topics, 1 to 10000; 1000 by default."}}},
	"GET /v1/topic-summaries": {summary: "The topics that the client may describe, with their sizes on all nodes", response: api.TopicPage{}, errors: []int{400}, query: []parameter{
		{"contains", "string", "Only topics whose name contains this text, in any case."},
		{"topic", "string", "Only the topic with this name."},
		{"internal", "boolean", "Include internal topics."},
		{"problems", "boolean", "Only topics with partitions that are offline or lack in-sync replicas."},
		{"sizes", "boolean", "With false, no other node is asked, and disk_bytes and offsets are 0."},
		{"sort", "string", "name, or to get the largest first: partitions, replicas, state, offsets, disk, bucket, in, out, groups or lag."},
		{"reverse", "boolean", "Reverse the order."},
		{"after", "string", "Continue here: the field next of the previous page."},
		{"limit", "integer", "The maximum number of topics, 1 to 1000; 100 by default."}}},
	"GET /v1/topics/{topic}/partitions": {summary: "The partitions of a topic, with their offsets and the sizes of their replicas", response: api.TopicPartitions{}, errors: []int{400, 404}, query: []parameter{
		{"after", "integer", "Only partitions after this one: the field next of the previous page."},
		{"limit", "integer", "The maximum number of partitions, 1 to 1000; 100 by default."}}},
	"GET /v1/topics/{topic}/config": {summary: "All keys of a topic, with their values and defaults", response: api.TopicConfig{}, errors: []int{404}},
	"GET /v1/replica-sizes": {summary: "The sizes and offsets of this node's replicas", response: api.ReplicaSizes{}, errors: []int{400}, query: []parameter{
		{"topic", "string", "A topic; repeatable. Topics that do not exist, or that the client may not describe, are left out."},
		{"all", "boolean", "All topics."},
		{"after", "integer", "List only partitions after this one."},
		{"limit", "integer", "List the replicas among this many partitions of each topic, 1 to 1000; by default none."}}},
	"GET /v1/subjects": {summary: "The subjects of the schema registry that the client may read", response: api.SubjectPage{}, errors: []int{400, 404}, query: []parameter{
		{"contains", "string", "Only subjects whose name contains this text, in any case."},
		{"topic", "string", "Only the subjects TOPIC-key and TOPIC-value."},
		{"after", "string", "Only subjects after this name: the field next of the previous page."},
		{"limit", "integer", "The maximum number of subjects, 1 to 1000; 100 by default."}}},
	"GET /v1/subjects/{subject}": {summary: "The versions of a subject, one schema, and its differences from another version", response: api.SubjectDetail{}, errors: []int{400, 404}, query: []parameter{
		{"version", "integer", "The version whose schema is returned; by default the latest."},
		{"from", "integer", "The version to compare with; by default the one before."}}},
	"POST /v1/topics":          {summary: "Create a topic", body: api.NewTopic{}},
	"GET /v1/topics/{topic}":   {summary: "A topic with its partitions", response: api.TopicDetail{}, errors: []int{404}},
	"PATCH /v1/topics/{topic}": {summary: "Change the number of partitions, the number of replicas or the configuration of a topic", body: api.TopicChange{}},
	"DELETE /v1/topics/{topic}": {summary: "Delete a topic and its records", query: []parameter{
		{"purge", "boolean", "Erase the topic from the bucket, too, even if it is deleted already."}}},
	"GET /v1/explain/{topic}/{partition}": {summary: "The state of a partition and its causes", response: api.Explanation{}, errors: []int{400, 404},
		query: []parameter{{"leader", "boolean", "Return the explanation of the partition's leader, if the leader responds."}}},
	"GET /v1/audit": {summary: "What the node knows about the integrity of its replicas", response: api.AuditView{}, errors: []int{404},
		query: []parameter{{"topic", "string", "Only the replicas of this topic."}}},
	"GET /v1/tier/verify": {summary: "Compare the objects in the bucket with the metadata, one part at a time", response: api.TierVerification{}, errors: []int{400, 404, 502}, query: []parameter{
		{"topic", "string", "Only the objects of this topic."},
		{"read", "boolean", "Also read the objects and compare their checksums."},
		{"from", "string", "Continue here: the field next of the previous response."}}},
	"GET /v1/health": {summary: "What is wrong with the cluster, since when, why, and what to do",
		response: api.HealthView{}, query: []parameter{
			{"about", "string", "A topic, or TOPIC/PARTITION, to prefer among the examples of each problem; repeatable."},
		}},
	"GET /v1/rates": {summary: "The traffic of clients in the last hour", response: api.RatesView{}, errors: []int{404},
		query: []parameter{{"node", "integer", "Only the traffic of this node."}}},
	"GET /v1/timeline": {summary: "Recent events of the cluster with their causes, the newest first", response: api.TimelineView{}, errors: []int{400}, query: []parameter{
		{"category", "string", "Only entries of this category: nodes, partitions, topics, configuration or moves."},
		{"node", "integer", "Only entries about this node."},
		{"until", "string", "Only entries before this time: a duration before now (2h), RFC 3339, or the field next of the previous page."},
		{"limit", "integer", "The number of entries, 1 to 1000; 100 by default. Entries of the same millisecond stay on one page."}}},
	"GET /v1/clients": {summary: "The clients that write each topic, and the groups that read it", response: api.ClientsView{}, errors: []int{400}, query: []parameter{
		{"topic", "string", "Only this topic, with up to 200 writers and 200 groups instead of 10."},
		{"q", "string", "Only topics whose names contain this text, in any case."},
		{"after", "string", "Only topics after this name: the field next of the previous page."},
		{"limit", "integer", "The maximum number of topics, 1 to 1000; 100 by default."}}},
	"GET /v1/racks": {summary: "The traffic between racks by topic and cause, and what would reduce it", response: api.RacksView{}, errors: []int{400, 404}, query: []parameter{
		{"topic", "string", "Only this topic."},
		{"limit", "integer", "The maximum number of topics, 1 to 1000; 100 by default."}}},
	"GET /v1/client-metrics": {summary: "The clients that send their own metrics", response: api.ClientMetricsView{}, errors: []int{400}, query: []parameter{
		{"instance", "string", "Only the client with this instance ID, with its metrics."},
		{"q", "string", "Only clients whose client ID or principal contains this text, in any case."},
		{"after", "string", "The field next of the previous page."},
		{"limit", "integer", "The maximum number of clients, 1 to 1000; 100 by default."}}},
	"POST /v1/audit": {summary: "Verify all replicas now, and compare them", body: api.AuditScope{}},
	"GET /v1/backups": {summary: "The clusters that can be restored from the bucket", response: api.BackupsView{}, errors: []int{404, 502},
		query: []parameter{{"directory", "string", "Return what a restore from this directory would do instead."},
			{"progress", "boolean", "With directory: if the plan takes over 5 s, return only the field progress. " +
				"Repeat the request until the plan is ready."},
			{"quick", "boolean", "With progress: look for damaged records only where a restore would need consent."},
			{"owner", "string", "Watch this directory for up to 12 s instead, and return the fields cluster, running " +
				"and left_seconds. Repeat the request while left_seconds is above 0. It needs the permission to " +
				"alter the cluster's configuration."}}},
	"GET /v1/backups/topics":               {summary: "How far the records of each topic are in the bucket", response: api.ProtectionView{}, errors: []int{404}},
	"POST /v1/link-check":                  {summary: "Whether another Kafka cluster can move here, and what that takes; nothing changes", body: api.NewLink{}},
	"GET /v1/links":                        {summary: "The links to other Kafka clusters", response: api.LinksView{}},
	"POST /v1/links":                       {summary: "Copy topics from another Kafka cluster, with their offsets", body: api.NewLink{}},
	"GET /v1/links/{link}":                 {summary: "A link with the progress of its topics and partitions", response: api.LinkStatusView{}, errors: []int{400, 404, 503}, query: linkParameters},
	"PATCH /v1/links/{link}":               {summary: "Change the topics, the rate, the source's address or the login of a link, or pause it", body: api.LinkChange{}},
	"DELETE /v1/links/{link}":              {summary: "Delete a link", body: api.LinkDeletion{}},
	"POST /v1/links/{link}/resume":         {summary: "Let the stopped partitions of a linked topic continue", body: api.LinkResumption{}},
	"POST /v1/links/{link}/account":        {summary: "What has become of each topic, group and schema of a link's source; nothing changes", body: api.LinkAccounting{}},
	"POST /v1/links/{link}/verify":         {summary: "Compare linked topics with their source; repeat until the step is done", body: api.LinkVerification{}},
	"POST /v1/links/{link}/cutover":        {summary: "Open linked topics for writing; repeat until the step is done", body: api.LinkCutover{}},
	"POST /v1/links/{link}/back":           {summary: "Return opened topics to their source; repeat until the step is done", body: api.LinkReturn{}},
	"GET /v1/region":                       {summary: "How this cluster follows another one", response: api.RegionView{}, errors: []int{404, 503}},
	"GET /v1/groups":                       {summary: "The consumer groups that the node coordinates", response: api.GroupList{}},
	"GET /v1/groups/{group}":               {summary: "A consumer group that the node coordinates", response: api.GroupView{}, errors: []int{404, 421}},
	"PUT /v1/moves/{topic}/{partition}":    {summary: "Move the replicas of a partition to the given nodes", body: api.MoveTarget{}},
	"DELETE /v1/moves/{topic}/{partition}": {summary: "Cancel the move of a partition; its original replicas are restored"},
	"PUT /v1/nodes/{node}/drain":           {summary: "Move all replicas of a node to other nodes", body: api.DrainTarget{}},
	"DELETE /v1/nodes/{node}/drain":        {summary: "Allow replicas on a node again"},
	"DELETE /v1/nodes/{node}": {summary: "Remove a stopped node from the cluster", query: []parameter{
		{"lost", "boolean", "The node has failed permanently: remove it although it has replicas."}}},
	"GET /v1/differences":     {summary: "The keys that must be equal on all nodes, and are not", response: api.DifferencesView{}},
	"GET /v1/may-stop/{node}": {summary: "Whether a node can be stopped without an interruption", response: api.MayStopView{}, errors: []int{404}},
	"PATCH /v1/rebalance":     {summary: "Switch automatic moves of replicas on or off, or release what operators have placed", body: api.RebalanceChange{}},
	"GET /v1/rebalance": {summary: "The moves of replicas in progress and planned", response: api.BalanceView{}, errors: []int{400, 404, 409}, query: []parameter{
		{"drain", "integer", "Plan as if this node were draining; repeatable."},
		{"to", "string", "The node that takes the replicas of the draining one, where possible; with partition, the nodes that get its replicas, as in 1,2,4."},
		{"undrain", "integer", "Plan as if this node did not drain; repeatable."},
		{"lost", "integer", "Plan as if this node had failed permanently; repeatable."},
		{"release", "string", "Plan as if this topic, or TOPIC/PARTITION, were released; repeatable."},
		{"release_node", "integer", "Plan as if this node, and the partitions that were moved off it, were released; repeatable."},
		{"release_all", "boolean", "Plan as if everything that operators have placed were released."},
		{"topic", "string", "Plan another number of replicas for this topic, or the move of one of its partitions."},
		{"replicas", "integer", "The number of replicas of the parameter topic."},
		{"partition", "integer", "The partition of the parameter topic that moves."},
		{"cancel", "boolean", "Plan the end of the partition's move instead."}}},
	"GET /v1/rebalance/progress": {summary: "The progress of the moves as server-sent events, until none is left or the node is empty", response: api.ProgressView{}, errors: []int{204, 400, 404, 409},
		query: []parameter{{"node", "integer", "Report until this node, which drains, is empty."}, lastEventID}},
	"GET /v1/consumer-groups": {summary: "The consumer groups of all nodes, with their lag", response: api.GroupPage{}, errors: []int{400},
		query: append(listParameters("name, or lag to get the largest lags first."),
			parameter{"all_topics", "boolean", "Fill the field topics for all topics."},
			parameter{"topic", "string", "Only groups with committed offsets of this topic, and only their lag in it; repeatable."})},
	"GET /v1/consumer-groups/{group}":    {summary: "A consumer group: members, offsets, lag, rebalances, and what it waits for", response: api.GroupView{}, errors: []int{404, 504}},
	"DELETE /v1/consumer-groups/{group}": {summary: "Delete a consumer group without members, and its offsets"},
	"PATCH /v1/consumer-groups/{group}":  {summary: "Get a consumer group past one record", body: api.GroupSkip{}},
	"GET /v1/lag/{group}":                {summary: "The lag of a consumer group in the last hour, from the first request on", response: api.LagHistory{}, errors: []int{404, 504}},
	"PATCH /v1/offsets/{group}":          {summary: "Change a group's committed offsets", body: api.OffsetsChange{}},
	"GET /v1/readers/{topic}/{partition}/{offset}": {summary: "The groups of a topic, and whether each has passed a record", response: api.Readers{}, errors: []int{400, 404},
		query: slices.DeleteFunc(listParameters(""), func(p parameter) bool { return p.name == "state" || p.name == "sort" })},
	"GET /v1/dead-letters/{group}": {summary: "The pending dead letters of a share group", response: api.DeadLetters{}, errors: []int{400, 404}, query: []parameter{
		{"all", "boolean", "Include the letters that a retry has sent or skipped."},
		{"after", "string", "Continue here: the field next of the previous page."},
		{"limit", "integer", "The maximum number of letters, 1 to 1000; 100 by default."}}},
	"PATCH /v1/dead-letters/{group}": {summary: "Retry or skip dead letters", body: api.LetterSelection{}},
	"PATCH /v1/queues/{group}":       {summary: "Make a share group give up one record", body: api.QueueChange{}},
	"GET /v1/transactions": {summary: "The transactional IDs of all nodes", response: api.TransactionPage{}, errors: []int{400},
		query: listParameters("name, or age to get open transactions first, beginning with the oldest.")},
	"GET /v1/transactions/{id}": {summary: "A transactional ID, and what its transaction waits for", response: api.TransactionView{}, errors: []int{404, 504}},
	"GET /v1/search":            {summary: "The records of topics that match a query, the newest first", response: api.SearchView{}, errors: []int{400, 401, 403, 404}, query: searchParameters},
	"GET /v1/trace": {summary: "The records of all topics that match a query, such as those of a key, in the order of their timestamps", response: api.SearchView{},
		errors: []int{400, 401, 403, 404}, query: searchParameters},
	"POST /v1/erasures": {summary: "Find records, and erase them from all topics, backups and tables", body: api.NewErasure{},
		response: api.ErasurePlan{}, complete: func(g *generator, responses object) {
			content := object{"application/json": object{"schema": g.schema(api.ErasurePlan{})}}
			responses["201"] = object{"description": "The erasure has started.", "content": content}
		}},
	"GET /v1/erasures": {summary: "The receipts of erasures, the newest first", response: api.ErasuresView{}, errors: []int{400},
		query: []parameter{
			{"before", "integer", "Continue here: the field next of the previous page."},
			{"limit", "integer", "The maximum number of receipts, 1 to 1000; 100 by default."}}},
	"GET /v1/erasures/{erasure}": {summary: "The receipt of an erasure", response: api.ErasureView{}, errors: []int{400, 404}},
	"POST /v1/topics/{topic}/records": {summary: "Produce records, and wait until they are durable", body: api.NewRecord{},
		response: api.ProducedView{}, problem: api.ProducedView{}, errors: []int{422}, query: []parameter{
			{"format", "string", "json, or raw if the whole body is the value of one record."},
			{"key", "string", "The key of all records."},
			{"header", "string", "A header NAME=VALUE for all records; repeatable."},
			{"partition", "integer", "The partition of all records; with -1 their keys decide."},
			{"partitioner", "string", "The hash of keys: murmur2 (default), crc32, fnv1a, or auto for the topic's."},
			{"schema", "string", "Encode values with this schema: SUBJECT, SUBJECT@VERSION, an ID or a GUID."},
			{"key_schema", "string", "Encode keys with this schema."},
			{"message", "string", "The Protobuf message of values; by default the first."},
			{"key_message", "string", "The Protobuf message of keys."}}},

	"GET /v1/tables":         {summary: "The tables of topics with chronik.table=iceberg", response: api.TablesView{}, errors: []int{404}},
	"GET /v1/tables/{topic}": {summary: "The table of a topic, with its columns", response: api.TableDetail{}, errors: []int{404, 502}},
	"GET /iceberg/v1/config": {summary: "Iceberg REST catalog: its configuration", response: api.CatalogConfig{}, problem: api.CatalogProblem{},
		query: []parameter{{"warehouse", "string", "Ignored: there is one warehouse."}}},
	"GET /iceberg/v1/namespaces": {summary: "Iceberg REST catalog: its namespaces, topics and latest", response: api.CatalogNamespaces{}, problem: api.CatalogProblem{},
		query: []parameter{{"parent", "string", "List the namespaces in this one: none."}}},
	"GET /iceberg/v1/namespaces/{namespace}":        {summary: "Iceberg REST catalog: a namespace", response: api.CatalogNamespace{}, problem: api.CatalogProblem{}, errors: []int{404}},
	"GET /iceberg/v1/namespaces/{namespace}/tables": {summary: "Iceberg REST catalog: the tables", response: api.CatalogTables{}, problem: api.CatalogProblem{}, errors: []int{404}},
	"GET /iceberg/v1/namespaces/{namespace}/tables/{table}": {summary: "Iceberg REST catalog: a table with the metadata of its last version", response: api.CatalogLoaded{},
		problem: api.CatalogProblem{}, errors: []int{404}},
	"GET /v1/events": {summary: "Changes of the metadata as server-sent events", response: api.EventView{}, errors: []int{400}, query: []parameter{
		{"after", "integer", "Start after this metadata offset; 0 for all available events."}, lastEventID}},
}

// TestOpenAPI compares openapi.json with the routes and the Go types of requests and responses.
func TestOpenAPI(t *testing.T) {
	maps.Copy(operations, recordOperations())
	maps.Copy(operations, settingOperations())
	documented := slices.Collect(maps.Keys(operations))
	for _, name := range allRoutes() {
		if !strings.Contains(name, "/v1/") {
			continue
		}
		i := slices.Index(documented, name)
		if i < 0 {
			t.Errorf("%s is not in operations", name)
			continue
		}
		documented = slices.Delete(documented, i, i+1)
	}
	if len(documented) > 0 {
		t.Errorf("there are no routes %v", documented)
	}
	const file = "../openapi/openapi.json"
	got := document(t)
	if *update {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, err := w.Write(got)
		if err := errors.Join(err, w.Close(), os.WriteFile(file, got, 0o644), os.WriteFile(file+".gz", packed.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
		return // this program embeds the old document
	}
	served := httptest.NewRecorder()
	openapi.Serve(served, nil)
	if have, err := os.ReadFile(file); err != nil || !bytes.Equal(got, have) || !bytes.Equal(got, served.Body.Bytes()) {
		t.Errorf("openapi.json differs from the routes and types; run make docs")
	}
}

// docs/reference/http.md names every route of /v1.
func TestRoutesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/http.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, route := range allRoutes() {
		route = asInManual(route)
		if strings.Contains(route, " /v1/") && !strings.Contains(string(page), "`"+route+"`") {
			t.Errorf("docs/reference/http.md lacks `%s`", route)
		}
	}
}
