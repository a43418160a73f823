//go:build integration

package console

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/cli/dev/demo"
)

// openRow opens the first row of a list with a click, and waits for its record.
func (b *browser) openRow() {
	b.t.Helper()
	b.eval(nil, `document.querySelector(".opener").click()`)
	b.await("Produce again")
}

func TestRowsOpenInPlace(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "parcels", "partitions": 1, "config": {"retention.ms": "-1"}}`)
	t.Cleanup(func() { b.site.v1(t, "DELETE /v1/topics/parcels", "") })
	write := func(city string) {
		b.site.v1(t, "POST /v1/topics/parcels/records", fmt.Sprintf(`{"key_base64": "AQAAAAAAAAE=", "timestamp": 1798099200000,
			"value": {"id": 73314510714175489, "to": {"city": %q, "floor": null}, "items": [{"name": "tea", "fragile": true}]},
			"headers": [{"name": "trace-id", "value": "0af76519"}, {"name": "mark", "value_base64": "AP8="}]}`, city))
	}
	write("Bern")
	write(markup)
	b.open("records", "topic", "parcels")
	b.want("int64? 72057594037927937")
	b.openRow()
	b.want(`"id": 73314510714175489`, `"floor": null`, "trace-id 0af76519", "guessed from 01 00")
	b.click(`"to": {`)
	if got := b.text(".json"); strings.Contains(got, "floor") || !strings.Contains(got, "fragile") {
		t.Errorf("with a folded object: %s", got)
	}
	b.click(`"to": {`)
	b.click(`css:.by[name=add][value="to.city"]`)
	if got := b.text("td.column"); got != markup+" Bern" {
		t.Errorf("the column has %q", got)
	}

	// A form that a script submits causes no click, so this opens a row as without scripts.
	b.eval(nil, `window.left = true; setTimeout(() => document.forms.open.requestSubmit(document.querySelectorAll(".opener")[1]))`)
	b.loaded()
	b.click(`css:.by[name=and][value="to.city=Bern"]`)
	b.want("1 record on this page", "to.city")

	b.openRow()
	b.click("Produce again")
	b.fill("value", `{"to": {"city": "Graz"}}`)
	b.submit("Produce")
	b.click("offset")
	b.want("72057594037927937", `"city": "Graz"`, "mark binary 00 ff")

	b.open("records", "topic", "parcels", "columns", "to.city,header.trace-id", "live", "true")
	b.fill("key_decoder", "hex")
	b.submit("Apply")
	write("Oslo")
	b.await("01 00 00 00 00 00 00 01 Oslo 0af76519")
	b.openRow()
	b.want("Resume")
	b.open("topics") // ends the stream before its topic
}

func TestTimesOfRecords(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "stamps", "partitions": 1, "config": {"retention.ms": "-1"}}`)
	t.Cleanup(func() { b.site.v1(t, "DELETE /v1/topics/stamps", "") })
	b.site.v1(t, "POST /v1/topics/stamps/records", `{"value": "early", "timestamp": 1798099200000} {"value": "late", "timestamp": 1798106400000}`)
	check(t, b.tab.setZone("Asia/Kolkata"))
	b.open("records", "topic", "stamps")
	b.want("2026-12-24 08:00:00.000")
	b.click("Local time")
	b.want("Time (local)", "2026-12-24 13:30:00.000 +05:30")
	b.eval(nil, `((e) => { e.value = "2026-12-24T14:00"; e.dispatchEvent(new Event("change", {bubbles: true})) })(
		document.querySelector("#from ~ [type=datetime-local]"))`)
	b.submit("Show")
	if got := b.text(".records tbody"); strings.Contains(got, "early") || !strings.Contains(got, "15:30:00.000 +05:30 0 1 null late") {
		t.Errorf("from 14:00 on: %s", got)
	}
	b.fill("from", "2026-12-24")
	b.fill("before", "2026-12-24 13:30:01")
	b.submit("Show")
	if got := b.text(".records tbody"); !strings.Contains(got, "early") || strings.Contains(got, "late") {
		t.Errorf("before a typed local time: %s", got)
	}
}

func TestRowWithSchema(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "repaid", "partitions": 1}`)
	t.Cleanup(func() { b.site.v1(t, "DELETE /v1/topics/repaid", "") })
	b.open("records", "topic", demo.Payments)
	b.openRow()
	b.click(`css:.json .by[name=and]`)
	b.openRow()
	b.want(demo.Payments + "-value, version")
	original := b.text(".json")
	b.click("Produce again")
	b.fill("to", "repaid")
	b.eval(nil, `document.querySelector("[name=value]").value += " "`) // so that it is encoded again
	b.submit("Produce")
	b.want("--schema")
	b.click("offset")
	if got := b.text(".json"); got != original {
		t.Errorf("%s has become %s", original, got)
	}
}
