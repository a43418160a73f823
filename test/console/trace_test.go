//go:build integration

package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTraceInTimeOrder(t *testing.T) {
	b := asAdmin(t)
	b.site.v1(t, "POST /v1/topics", `{"name": "late", "partitions": 1}`)
	defer b.site.v1(t, "DELETE /v1/topics/late", "")
	const records = 1200
	var body strings.Builder
	now := time.Now().UnixMilli()
	for i := range records {
		fmt.Fprintf(&body, `{"key": "backwards", "value": "%d", "timestamp": %d}`, records-i, now-int64(i))
	}
	b.site.v1(t, "POST /v1/topics/late/records", body.String())
	b.open("trace", "key", "backwards")
	for page := range 3 {
		var want []string
		for i := range 100 {
			want = append(want, fmt.Sprint(100*page+i+1))
		}
		if got := strings.Fields(b.text("td.value")); !slices.Equal(got, want) {
			t.Fatalf("page %d has %v", page+1, got)
		}
		b.click("Next")
	}
}

// withSchemas creates a topic whose keys have a schema. The values are JSON.
func withSchemas(t *testing.T, c *cluster, topic, schema string, keys ...string) {
	t.Helper()
	c.v1(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q, "partitions": 1}`, topic))
	t.Cleanup(func() { c.v1(t, "DELETE /v1/topics/"+topic, "") })
	check(t, c.registry.Do(t.Context(), "POST", "/subjects/"+topic+"-key/versions", map[string]string{"schema": schema}, nil))
	for i, key := range keys {
		c.v1(t, "POST /v1/topics/"+topic+"/records?key_schema="+topic+"-key",
			fmt.Sprintf(`{"key": %q, "value": {"step": "%s-%d"}}`, key, topic, i))
	}
}

const orderKey = `{"type": "record", "name": "Key", "fields": [
	{"name": "id", "type": ["null", "long"]}, {"name": "shop", "type": "string"}]}`

func TestTraceKeyWithSchema(t *testing.T) {
	b := asAdmin(t)
	for topic, c := range map[string]struct{ schema, key, other string }{
		"by-record": {orderKey, `{"id": {"long": 7}, "shop": "a b"}`, `{"id": {"long": 7}, "shop": "c"}`},
		"by-null":   {orderKey, `{"id": null, "shop": "d"}`, `{"id": {"long": 8}, "shop": "d"}`},
		"by-string": {`"string"`, `"ada l"`, `"ada"`},
		"by-union":  {`["null", "long"]`, `{"long": 9876543}`, `{"long": 9876544}`},
	} {
		withSchemas(t, b.site, topic, c.schema, c.key, c.other, c.key)
		b.open("record", "topic", topic, "partition", "0", "offset", "0")
		b.click("Trace the key")
		b.want(topic+"-0", topic+"-2", "2 records on this page")
	}
}

func TestExportWithDecoders(t *testing.T) {
	b := asAdmin(t)
	withSchemas(t, b.site, "decoded", orderKey, `{"id": null, "shop": "north"}`)
	for _, query := range []string{"", "step:decoded"} {
		for _, decoder := range []string{"text", "hex", "int64"} {
			b.open("records", "topic", "decoded", "q", query, "columns", "step,key.shop",
				"key_decoder", decoder, "value_decoder", decoder)
			b.want("decoded-0", "north")
			var link string
			b.eval(&link, `document.querySelector("a[href*='format=csv']").getAttribute("href")`)
			if table := b.fetch(link); !strings.HasSuffix(table, ",decoded-0,north\n") {
				t.Errorf("%s: %q", link, table)
			}
		}
	}
}

func TestProduceCreatesNoTopic(t *testing.T) {
	b := asAdmin(t)
	b.allow(http.StatusNotFound)
	b.open("record-again", "topic", userTopic, "at", "0@0")
	b.fill("to", "mistyped")
	b.submit("Produce")
	b.want("there is no topic mistyped")

	b.site.v1(t, "POST /v1/topics", `{"name": "mistyped"}`) // fails if the topic exists
	b.open("produce", "topic", "mistyped")
	b.site.v1(t, "DELETE /v1/topics/mistyped", "")
	b.submit("Produce")
	b.want("there is no topic mistyped")
	b.site.v1(t, "POST /v1/topics/mistyped/records", `{"value": "the API still creates it"}`)
	b.site.v1(t, "DELETE /v1/topics/mistyped", "")
}
