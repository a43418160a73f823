package recordapi

import (
	"encoding/json"
	"slices"
	"strconv"

	"chronik/internal/base/budget"
	"chronik/internal/base/chans"
	"chronik/internal/base/memory"
	"chronik/internal/base/wire"
	"chronik/internal/node/http/api"
)

// builtMemory is the budget for the records that produce requests build from their bodies, with
// their results. Those can take forty times the body, and with a schema's defaults far more.
//
// A request learns its size only as it builds, so it reserves in steps. If all requests waited for
// their next step, none would finish. So one that finds the budget empty waits for the overdraft,
// which lets one request at a time finish without any further wait. That request leaves the budget
// to the others, because it may then wait long for a leader or for its client.
type builtMemory struct {
	budget    *wire.Budget
	overdraft chans.Semaphore
}

func newBuiltMemory(limit memory.Limit) *builtMemory {
	return &builtMemory{budget: wire.NewBudget(budget.Share(limit, 16)), overdraft: make(chans.Semaphore, 1)}
}

// builtStep is the size of a reservation. A request's first step is free.
const builtStep = 256 << 10

// builtClaim is one request's part of a builtMemory. It implements producer.Claim.
type builtClaim struct {
	from      *builtMemory
	reserved  int64
	overdrawn bool
}

func (c *builtClaim) Grow(totalBytes int64) {
	lacking := totalBytes - builtStep - c.reserved
	if lacking <= 0 || c.overdrawn {
		return
	}
	if step := max(lacking, builtStep); c.from.budget.TryAcquire(step) {
		c.reserved += step
		return
	}
	c.from.overdraft.Take() // its holder has deadlines for the leaders and for its client
	c.from.budget.Release(c.reserved)
	c.reserved, c.overdrawn = 0, true
}

func (c *builtClaim) Release() {
	c.from.budget.Release(c.reserved)
	if c.overdrawn {
		c.from.overdraft.Release()
	}
	c.reserved, c.overdrawn = 0, false
}

// replyProduced responds while the request still has its memory.
func (q *writeRequest) replyProduced(status int, view *api.ProducedView) {
	body := appendProduced(nil, view)
	q.r.RestartDeadline()
	header := q.r.W.Header()
	header.Set("Content-Type", "application/json")
	header.Set("Content-Length", strconv.Itoa(len(body)))
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	q.r.W.WriteHeader(status)
	_, _ = q.r.W.Write(body) // an error means that the client has disconnected
}

// appendProduced appends a view with records as json.MarshalIndent does, which would take a sixth
// of a request's time.
func appendProduced(dst []byte, view *api.ProducedView) []byte {
	const usualRecordBytes = 128
	dst = append(slices.Grow(dst, usualRecordBytes*(len(view.Records)+1)), '{')
	for _, m := range [...][2]string{{"error", view.Error}, {"code", view.Code}, {"field", view.Field}} {
		if m[1] != "" {
			dst = append(appendIndented(append(dst, "\n  \""+m[0]+`": `...), m[1], ""), ',')
		}
	}
	dst = append(dst, "\n  \"records\": ["...)
	for i := range view.Records {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = appendOutcome(append(dst, "\n    "...), &view.Records[i])
	}
	dst = append(dst, "\n  ]"...)
	if len(view.Warnings) > 0 {
		dst = appendIndented(append(dst, ",\n  \"warnings\": "...), view.Warnings, "  ")
	}
	return append(dst, "\n}\n"...)
}

func appendOutcome(dst []byte, r *api.ProducedRecord) []byte {
	if r.Error != "" || r.Code != "" {
		return appendIndented(dst, r, "    ")
	}
	dst = append(append(dst, "{\n      \"outcome\": \""...), r.Outcome...)
	dst = strconv.AppendInt(append(dst, "\",\n      \"partition\": "...), int64(r.Partition), 10)
	dst = strconv.AppendInt(append(dst, ",\n      \"offset\": "...), int64(r.Offset), 10)
	dst = strconv.AppendInt(append(dst, ",\n      \"timestamp\": "...), r.Timestamp, 10)
	return append(dst, "\n    }"...)
}

func appendIndented(dst []byte, v any, prefix string) []byte {
	text, _ := json.MarshalIndent(v, prefix, "  ") // strings and plain structs always encode
	return append(dst, text...)
}
