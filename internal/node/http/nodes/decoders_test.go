package nodes

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

func startWithRegistry(t *testing.T) *nodetest.Node {
	n := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1", "schemas=127.0.0.1:0").Nodes[0]
	n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
	return n
}

// The Avro key has 8 bytes, like a number.
func TestViewsShareTheirDecoder(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := startWithRegistry(t)
		nodetest.RegistryOf(t, n).Register("jobs-key", 1)
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		n.Change(t, "POST /v1/topics/jobs/records?key_schema=1", `{"key": {"f1_": 10001}, "value_base64": "AAASZw=="} {"value": "4711"}`)
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		nodetest.SetQueueKeys(t, n.Client(t), "q", "errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@0"}`)
		nodetest.AwaitJSON(t, n, "/v1/dead-letters/q", func(v api.DeadLetters) bool { return v.Total == 1 })
		n.Change(t, "POST /v1/topics", `{"name": "copy", "partitions": 1}`)
		n.Change(t, "POST /v1/topics/jobs/copy", `{"to": "copy", "partition": 0, "offset": 0}`)
		const decoded = `"key_json": {"f1_": 10001}`
		for path, want := range map[string]string{
			"dead-letters/q":                            decoded,
			"topics/dlq.jobs/records":                   decoded,
			"topics/copy/records?key_decoder=registry":  decoded,
			"topics/copy/records?key_decoder=auto":      `"decoder": "int64", "guessed": true`,
			"topics/jobs/records/0/0?key_decoder=hex":   `"key_json": "0000000001a29c01"`,
			"search?topic=dlq.jobs&query=key.f1_=10001": `"key_decoded"`,
		} {
			n.WantJSON(t, "GET /v1/"+path, "200 "+want)
		}
		browser := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		for _, export := range []string{"records-export?topic=jobs", "records-export?topic=jobs&q=4711"} {
			browser.Want(export+"&format=csv", 200, "4711,int32 (guessed)")
			browser.Want(export+"&format=csv&value_decoder=uint32", 200, "4711,uint32,")
			_, file := browser.Request(export)
			if !regexp.MustCompile(`"offset":0.*"guessed":true.*\n.*"offset":1`).MatchString(file) {
				t.Errorf("%s:\n%s", export, file)
			}
			n.Change(t, "POST /v1/topics/copy/records", file)
		}
	})
}

func TestProduceAgainWithTheSchemaInAHeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := startWithRegistry(t)
		registry := nodetest.RegistryOf(t, n)
		registry.Want("POST", "/subjects/events/versions", fmt.Sprintf(`{"schemaType": "PROTOBUF", "schema": %q}`,
			`syntax = "proto3"; message Paid { string id = 1; } message Refunded { string id = 1; string reason = 2; }`), `"id":1`)
		_, version := registry.Send("GET", "/subjects/events/versions/1", "")
		guid := regexp.MustCompile(`[0-9a-f-]{36}`).FindString(version)
		n.Change(t, "POST /v1/topics/jobs/records?message=Refunded&schema="+guid, `{"value": {"id": "a", "reason": "late"}}`)
		browser := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		const again = "record-again?topic=jobs&at=0@0"
		browser.Want(again, 200, guid)
		header, _ := json.Marshal(nodetest.ViewOf[api.Record](t, n, "/v1/topics/jobs/records/0/0").Headers[0])
		browser.Want(again, 200, "Done.", "step", "apply", "to", "jobs", "value", `{"id": "b"}`, "value_format", "schema", "schema", guid, "headers", string(header))
		n.WantJSON(t, "GET /v1/topics/jobs/records/0/1", `200 "value_json": {"id": "b", "reason": ""}`)
	})
}

func TestWarningsAboutTimestamps(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := startWithRegistry(t)
		old := fmt.Sprintf(`{"key": "k", "timestamp": %d}`, time.Now().AddDate(0, -1, 0).UnixMilli())
		n.WantJSON(t, "POST /v1/topics/jobs/records?dry_run=true "+old, "200 raise retention.ms")
		n.WantJSON(t, "POST /v1/topics/jobs/records "+old, "200 raise retention.ms")
		n.WantJSON(t, `POST /v1/topics/jobs/copy {"to": "jobs", "partition": 0, "offset": 0, "keep_timestamps": true}`, "200 raise retention.ms")
		n.WantJSON(t, `POST /v1/topics/jobs/records {"key": "k", "timestamp": 1798099200}`, "200 not seconds")
		for name, value := range map[string]string{"retention.ms": "-1", "cleanup.policy": "compact", "message.timestamp.type": "LogAppendTime"} {
			n.Change(t, "POST /v1/topics", fmt.Sprintf(`{"name": %q, "config": {%[1]q: %q}}`, name, value))
			if status, text := n.Request(t, "POST /v1/topics/"+name+"/records", old); status != 200 || strings.Contains(text, "warnings") {
				t.Errorf("%s=%s: %s", name, value, text)
			}
		}
	})
}

func TestIgnoredEditIsNamed(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := startWithRegistry(t)
		n.WantJSON(t, `POST /v1/topics/jobs/records {"value_base64": "AAAAAAEC", "value_json": 2}`, "200 value_json was ignored")
		n.WantJSON(t, `POST /v1/topics/jobs/records {"key_base64": "AAAAAAEC", "key_json": 2}`, "200 the parameter key_schema")
	})
}

func TestTableNamesTheSettingForOtherValues(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "bucket=file://"+nodetest.Dir(t), "http.admin.tokens="+nodetest.TokenFile(t))
		n.Change(t, "POST /v1/topics", `{"name": "t", "config": {"chronik.table": "iceberg", "chronik.table.interval.ms": "1000"}}`)
		n.Change(t, "POST /v1/topics/t/records", `{"value_base64": "AAAAAAEC"} {"value": {"id": 1}} {"value": null}`)
		nodetest.AwaitJSON(t, n, "/v1/tables/t", func(v api.TableDetail) bool {
			return v.Records == 3 && v.Unmatched == 1 && strings.Contains(v.Advice, "chronik.table.value=registry")
		})
	})
}
