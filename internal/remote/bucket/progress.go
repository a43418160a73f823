package bucket

import (
	"context"
	"time"
)

// BufferedWithin is the time in which the buffers on the way to a store fill up. Bytes that leave
// before that do not show that the store takes any.
const BufferedWithin = 5 * time.Second

type progressKey struct{}

// WithProgress returns a context whose long requests call moved whenever they have sent more bytes.
// A caller cannot see that from the reads of its content, because whole parts are read ahead. As
// with net/http/httptrace, only the context passes through the stores' SDKs.
func WithProgress(ctx context.Context, moved func()) context.Context {
	return context.WithValue(ctx, progressKey{}, moved)
}

// progressOf returns the function that a request which begins now calls after it has sent bytes.
func (t *transport) progressOf(ctx context.Context) func() {
	moved, _ := ctx.Value(progressKey{}).(func())
	began := t.clock.Now()
	return func() {
		if moved != nil && t.clock.Now().Sub(began) >= BufferedWithin {
			moved()
		}
	}
}
