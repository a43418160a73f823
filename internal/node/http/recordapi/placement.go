package recordapi

import (
	"slices"

	"chronik/internal/base/lists"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/web"
	"chronik/internal/node/producer"
)

// choosePartitioner replaces the partitioner Auto by the one that the topic's keys show.
func choosePartitioner(r *web.Request, req *producer.Request) (warnings []string) {
	if req.Partitioner != producer.Auto {
		return nil
	}
	req.Partitioner = producer.Murmur2
	byKey := func(r producer.Record) bool { return r.Key != nil && r.Partition == producer.AnyPartition }
	if !slices.ContainsFunc(req.Records, byKey) {
		return nil
	}
	if r.Client.Principal == auth.Anonymous && r.CheckKafkaLogin(web.ReadingRecords) != nil {
		return nil
	}
	sample := producer.SampleKeys(r.Context(), r.Admin(), req.Topic)
	choice := sample.Choose()
	req.Partitioner = choice.Partitioner
	for i, record := range req.Records {
		if byKey(record) {
			req.Records[i].Partition = choice.Exception(record.Key, sample.Partitions)
		}
	}
	if choice.Note == "" {
		return nil
	}
	return []string{choice.Note}
}

// produceOldestFirst is like Produce, but writes the lines of a search in the order of the log.
// marked has the origins of the records that are such lines. The results keep the request's order.
func (q *writeRequest) produceOldestFirst(req producer.Request, marked []recordjson.Origin) ([]producer.Result, error) {
	if len(marked) < len(req.Records) {
		return q.Produce(req)
	}
	order := recordjson.OldestFirst(marked)
	req.Records = lists.Map(order, func(i int) producer.Record { return req.Records[i] })
	sent, err := q.Produce(req)
	results := make([]producer.Result, len(sent))
	for at, result := range sent {
		results[order[at]] = result
	}
	return results, err
}
