//go:build integration && linux

package tables

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/test/lib/guide"
	"chronik/test/lib/node"
)

var debezium = flag.Bool("debezium", false, "run TestDebezium; needs scripts/clients.sh streams debezium postgres")

// Debezium copies a table of PostgreSQL with inserts, updates, changed primary keys and deletions,
// while nodes are killed. The table of latest rows must then equal the database in all three
// readers.
func TestDebezium(t *testing.T) {
	if !*debezium {
		t.Skip("make debezium")
	}
	const topic = "shop.public.customers"
	python, clients := interpreter(t), filepath.Join(node.Root(t), ".cache/clients")
	db := startPostgres(t, clients)
	db.must(`CREATE TABLE customers (id int PRIMARY KEY, name text, version int, notes text);
		ALTER TABLE customers REPLICA IDENTITY FULL;
		ALTER TABLE customers ALTER notes SET STORAGE EXTERNAL;
		INSERT INTO customers SELECT i, 'Zoë ' || i, 0, CASE WHEN i % 20 = 0 THEN repeat(md5(i::text), 100) END
			FROM generate_series(1, 500) i`)
	c := node.NewCluster(t, 3, "bucket=file://"+t.TempDir())
	c.Start()
	rowsOf(t, c.Members[0], "topic create "+topic+" -p 3 -c cleanup.policy=compact -c chronik.table=iceberg "+
		"-c chronik.table.latest=true -c chronik.table.interval.ms=1000")
	startConnect(t, c, clients, db.port, "table.include.list=public.customers")
	has := func(args, text string) func(context.Context) error {
		return func(context.Context) error {
			out, err := commandAt(t, c.Members[0], args).CombinedOutput()
			if err != nil || !strings.Contains(string(out), text) {
				return errors.Join(err, errors.New(string(out)))
			}
			return nil
		}
	}
	c.Within(5*time.Minute, "the snapshot is in the table", has("table describe "+topic, "latest: 500 rows"))

	ctx, stop := context.WithCancel(t.Context())
	changed := make(chan int)
	go func() { changed <- db.change(ctx) }()
	killed := killSome(t, c, *kills)
	stop()
	t.Logf("%d transactions, %d nodes killed", <-changed, killed)
	db.must("INSERT INTO customers VALUES (0, 'last', 0, NULL)")
	c.Within(5*time.Minute, "the last change is in the topic", has("search "+topic+" after.name=last", `"last"`))
	t.Log(strings.Join(rowsOf(t, c.Members[0], "table describe --wait "+topic)[:10], "\n"))

	want := db.must("SELECT id, name, version, notes FROM customers")
	catalog, jars := "http://"+c.Members[0].HTTP+"/iceberg", filepath.Join(clients, "iceberg")
	const page = "docs/features/latest-rows.md"
	anyTable := strings.NewReplacer("orders", `"`+topic+`"`, ";", "").Replace(
		guide.Block(t, "WITH last_in_partition", "docs/reference/tables.md"))
	for reader, command := range map[string][]string{
		"pyiceberg":                {python, "rows.py", catalog, topic},
		"DuckDB":                   {python, "rows.py", catalog, topic, guide.Block(t, "SELECT after.* FROM lake.latest", page)},
		"DuckDB, on first table":   {python, "rows.py", catalog, topic, guide.Block(t, "SELECT after.* FROM lake.topics", page)},
		"DuckDB, as the reference": {python, "rows.py", catalog, topic, "SELECT after.* FROM (" + anyTable + ")"},
		"Java": slices.Concat([]string{"java", "-Dstdout.encoding=UTF-8"}, node.Java(jars, node.CompileJava(t, jars, "java/Rows.java")),
			[]string{"Rows", catalog, "latest." + topic, "id", "name", "version", "notes"}),
	} {
		got := sortedLines(outputOf(t, exec.Command(command[0], command[1:]...)))
		if t.Logf("%s: %d rows", reader, len(got)); !slices.Equal(got, want) {
			t.Errorf("%s reads %.60q, but the database has %.60q", reader, got, want)
		}
	}
}

func sortedLines(text []byte) []string { return slices.Sorted(strings.Lines(string(text))) }

type postgres struct {
	t          *testing.T
	psql, port string
}

func startPostgres(t *testing.T, clients string) *postgres {
	bin, dir := filepath.Join(clients, "postgres/bin"), filepath.Join(t.TempDir(), "database")
	_, port, _ := net.SplitHostPort(node.FreeAddr(t))
	as := []string{"env"}
	if os.Getuid() == 0 { // PostgreSQL does not run as root
		as = []string{"unshare", "--map-user=nobody"}
	}
	outputOf(t, exec.Command(as[0], append(as[1:], bin+"/initdb", "--no-sync", "-D", dir, "-E", "UTF8", "--locale", "C",
		"-U", "postgres", "-A", "trust")...))
	server := node.StartProgram(t, "PostgreSQL", append(as, bin+"/postgres", "-D", dir, "-h", "127.0.0.1", "-p", port,
		"-k", "", "-c", "wal_level=logical", "-c", "fsync=off")...)
	t.Cleanup(server.Stop)
	db := &postgres{t: t, psql: bin + "/psql", port: port}
	for began := time.Now(); db.command("SELECT 1").Run() != nil; time.Sleep(200 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("PostgreSQL does not start")
		}
	}
	return db
}

func (db *postgres) command(sql string) *exec.Cmd {
	return exec.Command(db.psql, "-Atq", "postgresql://postgres@127.0.0.1:"+db.port+"/postgres?client_encoding=UTF8", "-c", sql)
}

func (db *postgres) must(sql string) []string { return sortedLines(outputOf(db.t, db.command(sql))) }

// change changes random rows until ctx ends, and returns the number of transactions.
func (db *postgres) change(ctx context.Context) (n int) {
	for ; ctx.Err() == nil; n++ {
		var sql strings.Builder
		for range 30 {
			id, other := 1+rand.IntN(800), 1+rand.IntN(800)
			sql.WriteString([]string{
				fmt.Sprintf("INSERT INTO customers VALUES (%d, 'new %d', 0, NULL) ON CONFLICT DO NOTHING;", id, n),
				fmt.Sprintf("UPDATE customers SET version = version + 1 WHERE id = %d;", id),
				fmt.Sprintf("UPDATE customers SET id = %d WHERE id = %d AND NOT EXISTS (SELECT FROM customers WHERE id = %[1]d);", other, id),
				fmt.Sprintf("DELETE FROM customers WHERE id = %d;", id),
			}[rand.IntN(4)])
		}
		if out, err := db.command(sql.String()).CombinedOutput(); err != nil {
			db.t.Errorf("%v: %s", err, out)
		}
		time.Sleep(200 * time.Millisecond)
	}
	return n
}

func startConnect(t *testing.T, c *node.Cluster, clients, port string, connector ...string) *node.JVM {
	dir := t.TempDir()
	node.Shell(t, `mkdir "$1/plugins" && tar -xzf "$2"/debezium/*.tar.gz -C "$1/plugins"`, dir, clients)
	const converter = "org.apache.kafka.connect.json.JsonConverter"
	for name, lines := range map[string][]string{
		"worker": {"bootstrap.servers=" + strings.Join(c.Bootstrap(), ","), "listeners=http://" + node.FreeAddr(t),
			"plugin.path=" + dir + "/plugins", "plugin.discovery=service_load", "offset.storage.file.filename=" + dir + "/offsets",
			"key.converter=" + converter, "value.converter=" + converter,
			"key.converter.schemas.enable=false", "value.converter.schemas.enable=false"},
		"connector": append([]string{"name=shop", "connector.class=io.debezium.connector.postgresql.PostgresConnector", "plugin.name=pgoutput",
			"database.hostname=127.0.0.1", "database.port=" + port, "database.dbname=postgres", "database.user=postgres",
			"topic.prefix=shop"}, connector...),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return node.StartJVM(t, "Connect", "-Xmx512m", "-cp", clients+"/streams/*", "org.apache.kafka.connect.cli.ConnectStandalone",
		dir+"/worker", dir+"/connector")
}
