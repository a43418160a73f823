//go:build integration

package console

import (
	"net/http"
	"testing"
)

func TestSchemaActions(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusConflict)
	b.site.v1(t, "POST /v1/topics", `{"name": "parcels", "partitions": 1}`)
	const head = `{"type": "record", "name": "Parcel", "fields": [{"name": "id", "type": "long"}, {"name": "inner", "type": ["null", "Parcel"]}`
	b.open("schemas")
	b.click("Register a schema")
	b.fill("subject", "parcels-value")
	b.fill("definition", head+"]}")
	b.submit("Preview")
	b.confirm("Register", "chronik schema register parcels-value - --type avro")
	b.click("Open the subject")
	b.click("Edit")
	b.fill("definition", head+`, {"name": "grams", "type": "int"}]}`)
	b.submit("Preview")
	b.want("READER_FIELD_MISSING_DEFAULT_VALUE")
	b.fill("definition", head+`, {"name": "grams", "type": "int", "default": 0}]}`)
	b.submit("Preview")
	b.want("passes BACKWARD", "Changes from the latest version")
	b.confirm("Save as a new version", "chronik schema register parcels-value")
	b.click("Open the subject")
	b.want("Changes from version 1 to 2")
	b.click(`css:a[aria-label="Change the level"]`)
	b.fill("level", "FULL")
	b.submit("Preview")
	b.confirm("Change level", "chronik schema level parcels-value FULL")
	b.click("Continue")
	b.click("Produce an example")
	b.submit("Produce")
	b.click("Show the records")
	b.want("grams")

	b.click("Empty")
	b.want("1 in 1 partition")
	b.fill("retyped", "parcels")
	b.confirm("Delete all records", "chronik topic empty parcels")
	b.open("topic-config", "topic", "parcels")
	b.click("Change retention")
	b.fill("time", "30d")
	b.fill("other_size", "500MB")
	b.submit("Preview")
	b.confirm("Change retention", "chronik topic alter parcels --config retention.ms=30d --config retention.bytes=500MB")
	b.open("topics")
	b.click("Written")
	if got := b.text("th[aria-sort=descending]"); got != "Written" {
		t.Errorf("the list is sorted by %q", got)
	}
}

func TestKeysOfGroupsAndNodes(t *testing.T) {
	b := asAdmin(t)
	b.open("group", "group", userGroup)
	b.click("Configuration")
	b.click(`css:a[aria-label="Change consumer.session.timeout.ms"]`)
	b.fill("value", "50s")
	b.submit("Preview")
	b.confirm("Change", "--config consumer.session.timeout.ms=50000")
	b.click("Continue")
	b.click(`css:a[aria-label="Reset consumer.session.timeout.ms"]`)
	b.confirm("Reset", "--delete-config consumer.session.timeout.ms")

	b.open("node", "node", "2")
	b.click("Configuration")
	b.want("needs a restart")
	b.open("node-set", "node", "2", "key", "log.retention.ms")
	b.fill("value", "30d")
	b.fill("scope", "one")
	b.submit("Preview")
	b.confirm("Change", "chronik cluster config 2 --config log.retention.ms=2592000000")
	b.click("Continue")
	b.click(`css:a[aria-label="Reset log.retention.ms"]`)
	b.want("which deletes older records")
	b.confirm("Reset", "chronik cluster config 2 --delete-config log.retention.ms")
}
