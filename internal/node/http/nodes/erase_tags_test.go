package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

// A repeated undo loses the record that was written after the first one. Its row then is only under
// a tag, and a stranger's record gets its offset.
func TestErasureOfRowUnderLostTag(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "bucket=file:///bucket",
			"backup.keep.ms=600000", "auto.create.topics.enable=false")
		n, client := c.Nodes[0], c.Client()
		createWith(t, client, "orders", 1, "remote.storage.enable=true",
			"chronik.table=iceberg", "chronik.table.interval.ms=20000")
		client.Close()
		write := func(record string) {
			client := c.Client()
			produceEach(t, client, "orders", record)
			client.Close()
			time.Sleep(time.Minute)
		}
		undo := func() { n.Change(t, "POST /v1/topics", `{"name": "orders", "restore_of": "orders"}`) }
		write("first={}")
		n.Change(t, "DELETE /v1/topics/orders", "")
		undo()
		write(fmt.Sprintf(`lost={"customer":%q}`, planted))
		second := n.Image().Topic("orders").ID
		n.Change(t, "DELETE /v1/topics/orders", "")
		n.Change(t, fmt.Sprintf("DELETE /v1/topics/%s?purge=true", second), "")
		undo()
		write("stranger={}")
		time.Sleep(10 * time.Minute) // the deleted topic expires

		erase := func(body string) api.ErasurePlan {
			plan := postErasure(t, n, "", body)
			for end := time.Now().Add(time.Hour); time.Now().Before(end); time.Sleep(5 * time.Second) {
				if n.Image().PendingErasureCount() == 0 {
					return plan
				}
			}
			t.Fatalf("%+v", nodetest.ViewOf[api.ErasuresView](t, n, "/v1/erasures"))
			return plan
		}
		if plan := erase(`{"keys": ["nobody"]}`); plan.Records > 0 || findCopies(t, c)["table rows"] == "" {
			t.Fatalf("without a match, the tag should stay: %+v", plan)
		}
		plan := erase(fmt.Sprintf(`{"fields": ["customer=%s"]}`, planted))
		notes := strings.Join(plan.Receipt.Notes, "\n")
		if summaryOf(plan) != "orders 1 1 only in the table" || !strings.Contains(notes, "ends the lost- tags") {
			t.Errorf("%s, with the notes %s", summaryOf(plan), notes)
		}
		if left := findCopies(t, c); len(left) > 0 {
			t.Errorf("the receipt is complete, but copies are left: %v", left)
		}
		if rows := nodetest.TableRows(t.Context(), n, "orders"); rows != 2 || len(storedRecords(t, c, "orders")) != 2 {
			t.Errorf("the table has %d rows, and the topic %q", rows, storedRecords(t, c, "orders"))
		}
	})
}
