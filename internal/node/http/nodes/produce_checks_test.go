package nodes

import (
	"fmt"
	"strings"
)

// rules sends records that the topic refuses. It is a part of TestProduceOverHTTP.
func (p producing) rules() {
	large := fmt.Sprintf(`{"key": "large", "value": "%s"}`, strings.Repeat("x", 500))
	p.v1("", large, 413, "max.message.bytes")
	p.v1("", `{"value": "no key"}`, 400, `"outcome":"failed"`, "INVALID_RECORD")
	p.v1("", `{"key": "a"} {"value": "no key"}`+large+`{"key": "b"}`, 422, "2 of 4 records were written; record 2:", "MESSAGE_TOO_LARGE")
	// A dry run fails as the real run does, through the leader and through other nodes.
	p.Nodes[0].Change(p.t, "POST /v1/topics", `{"name": "keyless", "partitions": 1}`)
	p.post(0, "/v1/topics/keyless/records", "", `{"key": "a"} {"value": "no key"}`, 200)
	for node := range p.Nodes {
		const dry = "/v1/topics/TOPIC/records?dry_run=true"
		p.post(node, dry, "", large, 413, "max.message.bytes")
		p.post(node, dry, "", `{"value": "no key"}`, 400, `"outcome":"failed"`, "INVALID_RECORD")
		p.post(node, dry, "", `{"key": "a"} {"value": "no key"}`, 422, "1 of 2 records would be written", `"outcome":"checked"`)
		p.post(node, dry, "", `{"key": "a"}`, 200, `"outcome":"checked"`, `"offset":-1`)
		p.post(node, "/v1/topics/keyless/copy?dry_run=true", "application/json",
			`{"partition": 0, "offset": 0, "end_offset": 2, "to": "`+p.topic+`"}`, 422, `"records":1`, "INVALID_RECORD")
	}
	p.wantStored(`"a" null`, `"b" null`)
}
