package httpapi

import (
	"context"
	"fmt"

	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/views/search"
)

// hideSchemas removes the JSON of keys and values whose schema the client could not read from the
// registry. A record can name any ID, so the writer of one topic would otherwise get the fields of
// all schemas.
func (c *Components) hideSchemas(ctx context.Context, who *kafkaapi.Conn, found *search.Result) {
	sees := c.seesSubject(who)
	type use struct {
		subject string
		id      serde.ID
	}
	visible, hint := map[use]bool{}, ""
	var failure error // after one, no further ID waits for the registry
	for i := range found.Records {
		r := &found.Records[i]
		for part, text := range [...]*[]byte{serde.Key: &r.KeyJSON, serde.Value: &r.ValueJSON} {
			if *text == nil {
				continue
			}
			u := use{serde.Part(part).Subject(r.Topic), schemaID(r, serde.Part(part))}
			if _, known := visible[u]; !known && failure == nil {
				visible[u], failure = c.Schemas.Visible(ctx, u.subject, u.id, sees)
			}
			if !visible[u] {
				*text = nil
				hint = fmt.Sprintf("records with schema %v are not decoded: that needs the right DESCRIBE "+
					"for a subject with the schema", u.id)
			}
		}
	}
	if failure != nil {
		hint = fmt.Sprintf("some records are not decoded: %v", failure)
	}
	if hint != "" {
		found.Hints = append(found.Hints, hint)
	}
}

func schemaID(r *search.Record, part serde.Part) serde.ID {
	framed := record.Record{Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		framed.Headers = append(framed.Headers, record.Header{Key: string(h.Name), Value: h.Value})
	}
	f, _ := serde.Unframe(&framed, part)
	return f.ID
}
