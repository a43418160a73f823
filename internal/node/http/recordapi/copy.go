package recordapi

import (
	"bytes"
	"context"
	"errors"
	"math"
	"net/http"
	"strconv"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/producer"
	"chronik/internal/node/records"
)

// The limits of a copy, which is read completely before anything is written.
const (
	copyRecordsMax = 10_000
	copyBytesMax   = 16 << 20
)

func (a *API) copyRecords(r *web.Request) (any, error) {
	var body api.CopyRequest
	var view api.CopyView
	err := r.Accept(&body)
	if err == nil && r.Client.Principal == auth.Anonymous {
		err = r.CheckKafkaLogin(web.ReadingRecords) // may anonymous clients read?
	}
	if err != nil {
		return nil, err
	}
	req, originals, err := a.readCopies(r.Context(), r, &body, &view)
	if err != nil {
		return nil, err
	}
	results, err := a.writes.producer.Produce(r.Context(), r.Client, req)
	if _, ok := errors.AsType[*producer.PartitionError](err); ok {
		return nil, web.RefuseField("to_partition", "%s", *kafka.Message(err))
	} else if producer.Retriable(err) {
		return nil, readFailure(err)
	} else if err != nil {
		return nil, err
	}
	status, produced := producedView(results, r.DryRun)
	r.Status, view.DryRun, view.Error, view.Code = status, r.DryRun, produced.Error, produced.Code
	view.First, view.Last = &originals[0], &originals[len(originals)-1]
	for i, result := range results {
		if result.Err != nil {
			continue
		}
		if view.Records++; !r.DryRun {
			view.Copies = append(view.Copies,
				api.CopiedRecord{Original: originals[i], Partition: result.Partition, Offset: result.Offset})
		}
	}
	return view, nil
}

// spanOf checks the body of a copy, and returns its offsets.
func spanOf(body *api.CopyRequest) (records.Span, error) {
	switch {
	case body.To == "":
		return records.Span{}, web.RefuseField("to", "want the topic that gets the copies")
	case body.Partition == nil:
		return records.Span{}, web.RefuseField("partition", "want the partition of the records")
	case body.Offset == nil || *body.Offset < 0 || *body.Offset == math.MaxInt64:
		return records.Span{}, web.RefuseField("offset", "want the offset of the first record")
	case body.EndOffset != nil && *body.EndOffset <= *body.Offset:
		return records.Span{}, web.RefuseField("end_offset", "want an offset above the first one")
	case body.ToPartition != nil && *body.ToPartition < 0:
		return records.Span{}, web.RefuseField("to_partition", "want 0 or more")
	}
	span := records.Span{Partition: *body.Partition, From: kafka.Offset(*body.Offset), To: kafka.Offset(*body.Offset + 1)}
	if body.EndOffset != nil {
		span.To = kafka.Offset(*body.EndOffset)
	}
	return span, nil
}

// readCopies returns the request that writes the copies, and the offsets of their originals.
func (a *API) readCopies(
	ctx context.Context, r *web.Request, body *api.CopyRequest, view *api.CopyView,
) (req producer.Request, originals []kafka.Offset, err error) {
	ctx, cancel := context.WithTimeout(ctx, web.ChangeMax)
	defer cancel()
	t, err := a.readable(ctx, r.Client, r.PathValue("topic"))
	if err != nil {
		return req, nil, err
	}
	span, err := spanOf(body)
	if err == nil {
		err = r.Client.Require(acl.Write, acl.Topic, body.To)
	}
	if err == nil {
		_, err = partitionIn(t, strconv.Itoa(int(span.Partition)))
	}
	if err != nil {
		return req, nil, err
	}
	req, now := producer.Request{Topic: body.To, DryRun: r.DryRun}, a.Now().UnixMilli()
	fits := func() bool { return len(originals) <= copyRecordsMax && view.Bytes <= copyBytesMax }
	g := &records.Range{Since: records.NoTime, Until: records.NoTime, Spans: []records.Span{span}}
	err = a.readerOf(r.Client, t).Each(ctx, g, func(_ int32, v *record.View) bool {
		copied, size := copyOf(v)
		if !body.KeepTimestamps {
			copied.Timestamp = now
		}
		if body.ToPartition != nil {
			copied.Partition = *body.ToPartition
		}
		req.Records, originals, view.Bytes = append(req.Records, copied), append(originals, v.Offset), view.Bytes+size
		return fits()
	})
	switch {
	case err != nil:
		err = readFailure(err)
	case len(originals) == 0:
		err = web.Refuse(http.StatusNotFound, kafka.ErrOffsetOutOfRange.With(
			"%s-%d has no committed record in the offsets %d to %d", t.Name, span.Partition, span.From, span.To-1))
	case !fits():
		err = web.Refuse(http.StatusRequestEntityTooLarge, kafka.ErrMessageTooLarge.With(
			"a copy has at most %d records and %d MiB, which is exceeded at offset %d; copy the range in parts, "+
				"or pipe chronik consume --format json into chronik produce --format json",
			copyRecordsMax, copyBytesMax>>20, originals[len(originals)-1]))
	}
	return req, originals, err
}

// copyOf returns a record in memory of its own, and the size of its key, value and headers.
func copyOf(v *record.View) (r producer.Record, size int64) {
	r.Partition, r.Timestamp = producer.AnyPartition, v.Timestamp
	r.Key, r.Value, size = bytes.Clone(v.Key), bytes.Clone(v.Value), int64(len(v.Key)+len(v.Value))
	for name, value := range v.Headers() {
		r.Headers = append(r.Headers, record.Header{Key: string(name), Value: bytes.Clone(value)})
		size += int64(len(name) + len(value))
	}
	return r, size
}
