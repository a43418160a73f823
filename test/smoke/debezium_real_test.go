//go:build integration

package smoke

import (
	"flag"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"chronik/test/lib/guide"
	"chronik/test/lib/node"
)

var debezium = flag.Bool("debezium", false, "run the guides with Debezium; needs scripts/clients.sh streams debezium postgres tables")

// connectPrerequisites provides what the page asks of its reader, given $clients and $port. Maven
// has Kafka's classes but not its scripts. PostgreSQL does not run as root, so root starts it under
// another ID in a user namespace.
const connectPrerequisites = `
PATH=$clients/postgres/bin:$clients/tables/bin:$PATH
cp "$clients"/debezium/*.tar.gz .
connect-distributed.sh() {
	exec java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$clients/streams/*" org.apache.kafka.connect.cli.ConnectDistributed "$@"
}
unprivileged=(env)
[ "$(id -u)" != 0 ] || unprivileged=(unshare --map-user=nobody)
echo secret > password
"${unprivileged[@]}" initdb --no-sync -D database -E UTF8 --locale C -U postgres -A scram-sha-256 --pwfile password
"${unprivileged[@]}" postgres -D database -h 127.0.0.1 -p "$port" -k '' -c wal_level=logical > postgres.log 2>&1 &
until pg_isready -q -h 127.0.0.1 -p "$port"; do kill -0 $!; sleep 0.2; done
`

// Debezium copies a table's rows, an update and a deletion from a real PostgreSQL server.
func TestDebeziumPage(t *testing.T) {
	steps := guide.Steps(t, "docs/features/connect.md")
	// The page's output cannot tell a tombstone from an empty value.
	const oneTombstone = `test "$(chronik consume shop.public.orders --from start --format json | grep -c '"value":null')" = 1`
	runWithDebezium(t, append(steps, guide.Step{Commands: oneTombstone + "\n"}))
}

// The guide to tables of latest rows takes its worker from the guide to Kafka Connect.
func TestDebeziumLatestRowsPage(t *testing.T) {
	worker := guide.Step{Commands: guide.Block(t, "mkdir plugins", "docs/features/connect.md")}
	runWithDebezium(t, slices.Insert(guide.Steps(t, "docs/features/latest-rows.md"), 1, worker))
}

// runWithDebezium runs the steps of a page, the first of which starts the cluster.
func runWithDebezium(t *testing.T, steps []guide.Step) {
	if !*debezium {
		t.Skip("make debezium")
	}
	r := newReader(t, node.Binary(t))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := exec.Command("tail", "-n", "100", r.dir+"/postgres.log", r.dir+"/connect.log").CombinedOutput() // has tail's error, too
			t.Logf("%s", out)
		}
	})
	_, port, err := net.SplitHostPort(r.real("127.0.0.1:5432"))
	if err != nil {
		t.Fatal(err)
	}
	r.translate = strings.NewReplacer(`"5432"`, `"`+port+`"`).Replace
	variables := fmt.Sprintf("clients=%q port=%s", filepath.Join(node.Root(t), ".cache/clients"), port)

	r.serve(steps[0])
	steps[0] = guide.Step{Commands: variables + connectPrerequisites}
	r.run(steps)
}
