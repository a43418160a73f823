package nodes

import (
	"strings"

	"chronik/internal/testing/nodetest"
)

// duplicates writes to a topic with chronik.dedup.header. It is a part of TestProduceOverHTTP.
func (p producing) duplicates() {
	const a = `{"key": "k", "value": "a", "headers": {"id": "a"}}`
	const b = `{"key": "k", "value": "b", "headers": {"id": "b"}}`
	const dropped = `"outcome":"duplicate","partition":0,"offset":-1,`
	p.v1("", a, 200, `"outcome":"written"`)
	p.v1("", a+b+b, 200, dropped, `"outcome":"written","partition":0,"offset":1,`, "2 of 3 records were duplicates")
	for node, n := range p.Nodes {
		p.post(node, "/v1/topics/TOPIC/records", "", a, 200, dropped, "the record was a duplicate")
		p.post(node, "/v3/clusters/CLUSTER/topics/TOPIC/records", "application/json",
			`{"key": {"type": "STRING", "data": "k"}, "headers": [{"name": "id", "value": "YQ=="}]}`, 200,
			`{"error_code":200,"message":"the record was a duplicate`, `"offset":-1`)
		if _, text := n.Get(p.t, "/v1/health"); strings.Contains(text, "dedup") {
			p.t.Errorf("the health is %s", text)
		}
	}
	p.post(0, "/v1/topics/TOPIC/copy", "application/json", `{"partition": 0, "offset": 0, "to": "`+p.topic+`"}`, 200,
		`"offset":2`)
	tab := nodetest.VisitTab(p.t, p.Nodes[0]).Login("", nodetest.AliceToken)
	tab.Want("produce?topic="+p.topic, 200, "already has a record with this key and ID",
		"step", "apply", "key", "k", "value", "edited", "headers", "id=b")
	tab.Want("topic?topic="+p.topic, 200, `<td class="num">9</td>`)
	leader := p.Nodes[p.Nodes[0].Image().Topic(p.topic).Partitions.At(0).Leader-1]
	_, metrics := leader.Get(p.t, "/metrics")
	for _, want := range []string{`dropped_records_total{partition="0",topic="duplicates"} 9`, "window_seconds{",
		"memory_bytes 448"} {
		if !strings.Contains(metrics, "\nchronik_dedup_"+want) {
			p.t.Errorf("the metrics lack chronik_dedup_%s", want)
		}
	}
	p.wantStored(`"k" "a" id="a"`, `"k" "b" id="b"`, `"k" "a" id="a"`)
}
