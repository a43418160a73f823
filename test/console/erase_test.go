//go:build integration

package console

import "testing"

func TestEraseFromTrace(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "forgotten", "partitions": 1, "config": {"cleanup.policy": "compact"}}`)
	defer b.site.v1(t, "DELETE /v1/topics/forgotten", "")
	b.site.v1(t, "POST /v1/topics/forgotten/records", `{"key": "c4242", "value": "ada"}{"key": "c4243", "value": "bob"}`)
	b.open("trace", "key", "c4242")
	b.submit("Erase…")
	b.want("forgotten: 1 record", "1 new tombstone", "ada", "chronik erase --key c4242")
	b.wantNot("bob")
	b.submit("Erase for good")
	b.want("The erasure has started")
	b.click("Show the receipts")
	b.want("1 in forgotten", "cannot reach")
}
