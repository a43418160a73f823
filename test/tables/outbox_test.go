//go:build integration && linux

package tables

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/lists"
	"chronik/test/lib/node"
)

// Debezium's outbox router publishes the rows of one table to two topics, while its worker is
// killed again and again. Only the topic without chronik.dedup.header may get an event twice.
func TestDebeziumOutbox(t *testing.T) {
	if !*debezium {
		t.Skip("make debezium")
	}
	clients := filepath.Join(node.Root(t), ".cache/clients")
	db := startPostgres(t, clients)
	db.must(`CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload text);
		CREATE SEQUENCE numbers`)
	c := node.NewCluster(t, 1)
	c.Start()
	rowsOf(t, c.Members[0], "topic create outbox.event.plain -p 3")
	rowsOf(t, c.Members[0], "topic create outbox.event.unique -p 3 -c chronik.dedup.header=id")
	worker := startConnect(t, c, clients, db.port, "table.include.list=public.outbox", "transforms=outbox",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter")
	events := func(topic string) []string {
		return strings.Fields(string(outputOf(t,
			commandAt(t, c.Members[0], "consume --from start outbox.event."+topic))))
	}
	rows := 0
	publish := func() {
		db.must(`WITH n AS (SELECT nextval('numbers') AS n FROM generate_series(1, 50))
			INSERT INTO outbox SELECT gen_random_uuid(), topic, n % 7, n FROM n, unnest(ARRAY['plain',
				'unique']) AS topic`)
		rows += 50
		c.Within(3*time.Minute, "the rows are published", func(context.Context) error {
			for _, topic := range []string{"plain", "unique"} {
				if len(lists.Set(events(topic))) < rows {
					return errors.New("some are missing in " + topic)
				}
			}
			return nil
		})
	}
	c.Pause = time.Second
	for range *kills {
		publish()
		time.Sleep(rand.N(2 * time.Second))
		worker.Kill()
		worker.Start()
	}
	publish()
	plain, unique := events("plain"), events("unique")
	t.Logf("%d rows, %d kills: %d records without the setting, and %d with it", rows, *kills, len(plain), len(unique))
	if len(plain) == rows || len(unique) != rows || !slices.Equal(lists.Set(plain), lists.Set(unique)) {
		t.Error("want duplicates without the setting, and each row once with it")
	}
	t.Log(fmt.Sprint("\n", strings.Join(rowsOf(t, c.Members[0], "topic describe outbox.event.unique"), "\n")))
}
