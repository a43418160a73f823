package metrics

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"chronik/internal/base/lists"
)

var update = flag.Bool("update", false, "write the page")

const moduleRoot = "../../../../"

// metricSubjects are the sections of docs/reference/metrics.md. The prefixes follow "chronik_", and
// are in the order of the rows. A metric belongs to the longest prefix of its name, in any subject.
var metricSubjects = []struct{ title, intro, prefixes string }{
	{"Node", "", "info serving writes_ overloaded cpu_ clock_ memory_limit panics_ invariant_ lease_ metadata_ peer_"},
	{"Cluster", "Every node reports these metrics for the whole cluster, so aggregate them with `max`, not `sum`.",
		"cluster_level controller_ broker topics partitions isr_ leader_ unclean_ delegation_"},
	{"Partitions that the node leads", "These metrics can be summed over all nodes, except for maxima.",
		"replica follower_ appends_ produce_"},
	{"Connections and requests", "", "connections_ listener_ request fetch_ received_ sent_ sendfile_ memory_"},
	{"Topics", topicsIntro, "topic_ partition_ traffic_"},
	{"Deduplication", "Leaders report these metrics for topics with [`chronik.dedup.header`](deduplication.md).", "dedup_"},
	{"Consumer groups", "Each group's metrics come from its coordinator.", "group"},
	{"Queues", "These metrics describe [share groups](../features/queues.md). A group's coordinator reports\n" +
		"`chronik_queue_*`, and partition leaders report `chronik_share_*`. Share groups also appear in the\n" +
		"[consumer group metrics](#consumer-groups), where the committed offset is that of the group's first\n" +
		"unfinished record.", "queue_ share_"},
	{"Transactions", "", "transaction"},
	{"Client state", "See [the limits on client state](client-state.md).", "client_state_"},
	{"Security", "", "authentications_ http_ tls_ certificate_ cluster_connections audit_"},
	{"Storage", "", "disk_ volume_ store_ wal_"},
	{"Compaction", "", "log_cleaner_"},
	{"Replication", "These metrics exist only on nodes with an inter-broker listener.", "stream_ transit_"},
	{"Tiered storage", "Most of these metrics exist only with a [bucket](../features/tiering.md).", "bucket_ tier_"},
	{"Backups", "These metrics exist after [`chronik backup on`](../operate/recovery.md#back-up-all-topics).", "backup_"},
	{"Second region", "A primary cluster uploads its records to object storage, and a standby cluster copies them from\n" +
		"there. The standby reports `chronik_region_lag_*` and `chronik_region_failing`, and the primary\n" +
		"reports the metrics about uploads. Any node that uses object storage reports\n" +
		"`chronik_region_refusing`. See [Second region](region.md#replication-lag) for normal values.", "region_"},
	{"Links", "Each node reports the partitions that it leads, for each link. See\n[Links](migration.md#link-status).", "link_"},
	{"Tables", "A [table's](../features/tables.md) metrics come from the node that commits it.", "table_"},
	{"Schema registry", "Only a node that uses the [registry](../features/schemas.md) has these metrics.", "schemas_"},
	{"Search", "See [Search](search.md#the-index).", "search"},
	{"Metrics of clients", "Kafka clients can push their own metrics to a node (KIP-714), which exports them as\n" +
		"`kafka_client_*`. The metrics below monitor those pushes, and exist only while the cluster has a\n" +
		"[client metrics subscription](monitoring.md#client-metrics).", "telemetry_"},
}

const topicsIntro = `Each node reports its own replicas and clients, so sum these metrics over the nodes. A deleted topic
has no series. ´chronik_traffic_*´ are the totals of a node, which include deleted and omitted topics.
Traffic excludes replication, links and the writes of coordinators. With 10,000 topics on a node, a
scrape has 96,000 lines and takes about 0.12 s of CPU time.

Errors of the ´kind´ "failed" are those that Kafka counts as [failed requests](jmx.md#differences), and
"refused" are the others. Errors that only send a client to another leader are not counted here.`

// metricNotes follow the help text of a metric.
var metricNotes = map[string]string{
	"chronik_metadata_offset":           "It should be almost equal on all nodes.",
	"chronik_lease_held":                "At 0, the node first delays these requests, and then sends its clients elsewhere, except for reads of partitions whose whole ISR still follows it.",
	"chronik_broker_demoted":            "See [the faults](monitoring.md#sick-nodes).",
	"chronik_volume_full_seconds":       "See [the forecast](monitoring.md#the-forecast-of-disk-space).",
	"chronik_controller_is_self":        "The sum over all nodes should be 1.",
	"chronik_replica_differences_total": "The log has the offsets, and names the replica that is repaired.",
	"chronik_produce_expired_records_total": "Retention will delete them soon. The log shows the topic and client, and `chronik explain " +
		"TOPIC/PARTITION` the latest cases.",
	"chronik_produce_held_seconds_total":   "See [monitoring](monitoring.md#producers-that-are-held-back).",
	"chronik_group_lag":                    "A coordinator without a replica of the partition asks the leader. See [Lag](troubleshooting.md#lag).",
	"chronik_group_lag_omitted":            "The limit is 20,000; a partition of a share group counts as four.",
	"chronik_authentications_failed_total": "The HTTP port is the listener `http`.",
	"chronik_stream_copy_pace":             "See [the rate of moves](nodes.md#replication-throttling).",
	"chronik_bucket_problems": "Possible causes are a wrong bucket, nodes started from old copies of their disks, or stalled uploads for " +
		"a standby cluster. Disks fill " +
		"up while it is above 0.",
	"chronik_unclean_elections_total":   "Unlike the other metrics here, sum it over the nodes.",
	"chronik_topic_metrics_omitted":     "The limit is 5,000. Topics with traffic in the last minute come first, then those with the most bytes.",
	"chronik_partition_metrics_omitted": "The limit is 10,000. Under-replicated partitions come first, then those of the busiest topics.",
}

const metricsIntro = `# Metrics

<!-- Generated by "make docs" from the code in internal/node. -->

Each node serves these metrics in Prometheus format. There is no JMX, but recording rules give them
[Kafka's names](jmx.md).
[Monitoring](../operate/monitoring.md) shows how to scrape them, and what to alert on.

´´´sh
curl 127.0.0.1:6092/metrics
´´´

Besides the metrics on this page, nodes export the usual metrics of the Go runtime (´go_*´) and of
the process (´process_*´). On Linux, these include ´process_disk_read_bytes_total´ and
´process_disk_written_bytes_total´.

When a node restarts, its counters reset. Until it has finished starting, its only chronik metrics
are ´chronik_info´ and ´chronik_serving´.

If a node fails to export a metric, it still serves the others. It logs the error, and increments
´promhttp_metric_handler_errors_total´.

## The metrics to watch first

The [alerts and the dashboard](../operate/monitoring.md#alerts) use these, and more.

| question | metrics |
| --- | --- |
| is the cluster available? | ´chronik_serving´, ´chronik_controller_is_self´, ´chronik_partitions_offline´, ´chronik_partitions_under_min_insync´ |
| has it lost redundancy? | ´chronik_brokers_fenced´, ´chronik_partitions_under_replicated´ |
| what are its throughput and latency? | ´chronik_received_bytes_total´, ´chronik_sent_bytes_total´, ´chronik_request_seconds´ |
| do requests fail? | ´chronik_request_errors_total´, ´chronik_topic_produce_errors_total´ |
| which topics are busy or large? | ´chronik_topic_bytes_in_total´, ´chronik_topic_size_bytes´ |
| do consumers keep up? | ´chronik_group_lag_seconds´, ´chronik_group_lag´, ´chronik_transaction_oldest_seconds´ |
| will a disk fill up? | ´chronik_volume_full_seconds´, ´chronik_volume_free_bytes´ |
| are the disks healthy? | ´chronik_wal_sync_seconds´, ´chronik_store_disk_full´ |
| is the bucket usable? | ´chronik_bucket_problems´ |

## Labels

A group ID can contain any bytes, so a node may have to alter the ID to use it as a label value. It
replaces each byte that is not valid UTF-8 with the character U+FFFD, followed by the byte's two
hexadecimal digits. It also truncates an ID of more than 512 bytes, and appends a hash. To see the
exact bytes of an ID that is not UTF-8, read ´group_base64´ in ´/v1/groups´.
`

// TestMetricsPage fails if docs/reference/metrics.md is out of date.
func TestMetricsPage(t *testing.T) {
	const file = moduleRoot + "docs/reference/metrics.md"
	want := metricsPage(t)
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(file); err != nil || string(have) != want {
		t.Errorf("%s is out of date (%v): run make docs", file, err)
	}
}

// Every metric that the documentation or the product's code names is on the page. This finds wrong
// names in alerts, and metrics that are declared in a way that declaredMetrics does not read.
func TestNamedMetricsExist(t *testing.T) {
	metrics := declaredMetrics(t)
	exists := func(name string) bool {
		return slices.ContainsFunc(metrics, func(m *metricDoc) bool {
			rest, ok := strings.CutPrefix(name, m.name)
			return ok && (rest == "" || m.kind == "histogram" && slices.Contains([]string{"_bucket", "_sum", "_count"}, rest)) ||
				strings.HasSuffix(name, "_") && strings.HasPrefix(m.name, name) // chronik_tier_*
		})
	}
	patterns := map[string]*regexp.Regexp{
		".md": regexp.MustCompile(`\b(chronik_[a-z_]+)`),
		".go": regexp.MustCompile(`"(chronik_[a-z_]+)"`),
	}
	for _, top := range []string{"README.md", "docs", "internal"} {
		err := filepath.WalkDir(moduleRoot+top, func(path string, _ fs.DirEntry, err error) error {
			names := patterns[filepath.Ext(path)]
			if err != nil || names == nil || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, match := range names.FindAllStringSubmatch(string(text), -1) {
				if name := match[1]; !exists(name) {
					t.Errorf("%s: there is no metric %s", path, name)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func metricsPage(t *testing.T) string {
	byPrefix, noted := map[string][]*metricDoc{}, 0
	for _, m := range declaredMetrics(t) {
		longest := ""
		for _, s := range metricSubjects {
			for prefix := range strings.FieldsSeq(s.prefixes) {
				if strings.HasPrefix(m.name, "chronik_"+prefix) && len(prefix) > len(longest) {
					longest = prefix
				}
			}
		}
		if longest == "" {
			t.Errorf("the metric %s has no subject: add it to metricSubjects", m.name)
		}
		if note := metricNotes[m.name]; note != "" {
			m.help += " " + note
			noted++
		}
		byPrefix[longest] = append(byPrefix[longest], m)
	}
	if noted != len(metricNotes) {
		t.Error("metricNotes has a metric that does not exist")
	}
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(metricsIntro, "´", "`"))
	for _, s := range metricSubjects {
		b.WriteString("\n## " + s.title + "\n\n")
		if s.intro != "" {
			b.WriteString(strings.ReplaceAll(s.intro, "´", "`") + "\n\n")
		}
		b.WriteString("| metric | type | labels | description |\n| --- | --- | --- | --- |\n")
		for prefix := range strings.FieldsSeq(s.prefixes) {
			for _, m := range byPrefix[prefix] {
				fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", m.name, m.kind, m.labelText(), m.help)
			}
		}
	}
	return b.String()
}

// metricDoc is a row of the page.
type metricDoc struct {
	name, kind, help string
	labels           []string
	values           map[string][]string // of the labels whose values are constants
}

func (m *metricDoc) labelText() string {
	var parts []string
	for _, label := range m.labels {
		part := "`" + label + "`"
		if values := m.values[label]; len(values) > 0 {
			part += " (" + strings.Join(values, ", ") + ")"
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}

// sampleMethods are the methods of Samples, with the type of their metric and the position of the
// first label among their arguments.
var sampleMethods = map[string]struct {
	kind   string
	labels int
}{"Gauge": {"gauge", 3}, "Fraction": {"gauge", 3}, "Counter": {"counter", 3}, "Seconds": {"counter", 3},
	"Gauges": {"gauge", 3}, "Counters": {"counter", 3}, "Histogram": {"histogram", 5}}

// declaredMetrics returns the metrics in the source of this package and of the packages below
// node/http. A scrape would lack those that exist only with a feature or in some state.
func declaredMetrics(t *testing.T) []*metricDoc {
	files, err := filepath.Glob("../../http/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, "node.go", "client_state.go")
	all := []*metricDoc{{name: "chronik_info", kind: "gauge", help: "The version of the node; the value is 1.", labels: []string{"version"}}}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			locals := definitions{}
			for node := range ast.Preorder(decl) {
				locals.add(node)
				if call, ok := node.(*ast.CallExpr); ok {
					all = addMetric(all, call, locals)
				}
			}
		}
	}
	return all
}

// addMetric adds the metric of a call of one of sampleMethods, and ignores other calls.
func addMetric(all []*metricDoc, call *ast.CallExpr, locals definitions) []*metricDoc {
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return all
	}
	method, ok := sampleMethods[selector.Sel.Name]
	if !ok || len(call.Args) < method.labels {
		return all
	}
	name := locals.text(call.Args[0])
	i := slices.IndexFunc(all, func(m *metricDoc) bool { return m.name == name })
	if i < 0 {
		i = len(all)
		all = append(all, &metricDoc{name: name, kind: method.kind, help: locals.text(call.Args[1]), values: map[string][]string{}})
	}
	m, labels := all[i], call.Args[method.labels:]
	if selector.Sel.Name == "Gauges" || selector.Sel.Name == "Counters" { // their labels have no values
		m.labels = lists.Map(labels, locals.text)
		return all
	}
	if call.Ellipsis.IsValid() {
		labels = locals.resolve(labels[0]).(*ast.CompositeLit).Elts
	}
	for pair := range slices.Chunk(labels, 2) {
		label := locals.text(pair[0])
		if !slices.Contains(m.labels, label) {
			m.labels = append(m.labels, label)
		}
		if value := locals.text(pair[1]); value != "" {
			m.values[label] = append(m.values[label], value)
		}
	}
	return all
}

// definitions are the last values that a function has given to its constants and variables.
type definitions map[string]ast.Expr

func (d definitions) add(node ast.Node) {
	switch n := node.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			d[n.Names[i].Name] = value
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			if name, ok := n.Lhs[i].(*ast.Ident); ok {
				d[name.Name] = value
			}
		}
	}
}

func (d definitions) resolve(e ast.Expr) ast.Expr {
	if name, ok := e.(*ast.Ident); ok {
		return d[name.Name]
	}
	return e
}

// text returns the value of a constant string, and "" for other expressions.
func (d definitions) text(e ast.Expr) string {
	if sum, ok := d.resolve(e).(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return d.text(sum.X) + d.text(sum.Y)
	}
	literal, ok := d.resolve(e).(*ast.BasicLit)
	if !ok {
		return ""
	}
	text, _ := strconv.Unquote(literal.Value)
	return text
}
