package kafkaapi

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/schemas/validate"
)

// On a topic with schema validation, records are checked against the schemas that this node has. If
// a batch names a schema ID that is not valid for the topic, the schema may just have been
// registered through another node. So the batch is refused only after this node has caught up with
// the registry. That blocks, so it runs in the request's reply.

// errUnsure means that the node must catch up with the schema registry before the append.
var errUnsure = errors.New("a schema is unknown")

// appendValid appends a batch that passes the topic's schema validation, if there is any.
func (p *produce) appendValid(partition *replica.Partition, r replica.AppendRequest) (replica.Appended, error) {
	rules := &partition.Config().Validation
	if !rules.On() {
		return partition.Append(r)
	}
	if p.steps > validate.RequestSteps {
		p.h.Validator.ReportPostponed(partition.Topic())
		return replica.Appended{}, kafka.ErrNotEnoughReplicas.With(
			"the other batches of the request have used up its steps for schema validation; send this batch again")
	}
	batch := p.h.Validator.Begin(partition.Topic(), rules, len(r.Batches))
	defer batch.End()
	awaited := p.req.Acks != 0 // otherwise a client may close its connection right after sending
	if awaited {
		batch.Until(p.turn.ctx.Done())
	}
	r.Inspector = batch
	appended, err := partition.Append(r)
	p.steps += batch.Steps()
	if err != nil {
		if awaited && p.turn.ctx.Err() != nil && errors.Is(err, kafka.ErrInvalidRecord) {
			return appended, errHungUp // perhaps the check has not run
		}
		if batch.Unsure() && !p.caughtUp {
			return appended, errUnsure
		}
		if !p.checks {
			batch.Report(p.r.ClientID, err)
		}
	}
	return appended, err
}

// appendUnsure catches up with the schema registry, and appends the batches that waited for that.
func (p *produce) appendUnsure(ctx context.Context) {
	unavailable := p.h.Validator.CatchUp(ctx, p.r.Received)
	p.caughtUp = unavailable == nil
	// Reset the count of validation work, which is limited per request. Otherwise a large batch
	// with a wrong schema ID would be retried forever.
	p.steps = 0
	defer p.hold.Release()
	defer p.turn.Release()
	for _, l := range p.unsure {
		_, in, answer := p.at(l)
		topic, err := p.topic(p.h.Store.Image(), &p.req.Topics[l.topic])
		if err == nil {
			err = p.append(topic, in, answer, &p.hold)
		}
		switch err {
		case errBegins: // a transaction marker was written meanwhile
			err = p.beginError(kafka.ErrTransactionAbortable.With("the transaction was aborted"))
		case errUnsure:
			p.h.Validator.ReportUnavailable(topic.Name, unavailable)
			// This is the only error on which all clients retry.
			err = kafka.ErrNotEnoughReplicas.With("cannot look up the schema of a record: %v", unavailable)
		}
		if err != nil {
			p.fail(answer, err)
		}
	}
	p.unsure = nil
}

// lacksRegistry reports whether the value of a topic key needs a schema registry, and this node
// knows none.
func (h *Handlers) lacksRegistry(img *metadata.Image, name, value string) bool {
	return config.EnablesValidation(name, value) && h.Static.Schemas == "" && img.Topic(metadata.SchemasTopic) == nil
}

// checkValidation refuses to enable schema validation where no record could pass it, or where it
// would not be enforced.
func (h *Handlers) checkValidation(img *metadata.Image, topic, name, value string) error {
	switch {
	case config.EnablesValidation(name, value) && (kafka.IsInternalTopic(topic) || topic == metadata.SchemasTopic):
		return fmt.Errorf("%s: %s is an internal topic, whose records have no schemas to validate", name, topic)
	case h.lacksRegistry(img, name, value):
		return fmt.Errorf("%s=%s needs the built-in schema registry: set the broker key schemas, "+
			"or if another node has that key, register a schema first", name, value)
	}
	return nil
}
