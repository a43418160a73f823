package kafkaapi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"chronik/internal/base/kafka"
)

// minWait is the minimum timeout of a request: a commit takes time, even if the client allows none.
const minWait = time.Second

// within returns a context that ends after the client's timeout in milliseconds.
func (h *Handlers) within(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := h.Clock.AfterFunc(max(time.Duration(millis)*time.Millisecond, minWait), func() {
		cancel(context.DeadlineExceeded)
	})
	return ctx, func() { timer.Stop(); cancel(context.Canceled) }
}

// clientError maps the error of a metadata change to the client's error.
func (h *Handlers) clientError(what string, err error) error {
	var known *kafka.Error
	switch {
	case errors.Is(err, kafka.ErrNotController): // the client need not find another node: every node accepts these requests
		return kafka.ErrRequestTimedOut.With("%s: no controller reached in time: %v", what, err)
	case err == nil, errors.As(err, &known):
		return err
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return kafka.ErrRequestTimedOut.With("%s: timed out, may still succeed", what)
	}
	h.Logger.Error("request failed", "what", what, "error", err)
	return kafka.ErrUnknownServerError.With("%s: %v", what, err)
}

// waitApplied returns once this node's partitions match its metadata, so that clients can use the
// partitions that the response names.
func (h *Handlers) waitApplied(ctx context.Context) error {
	if h.Replicas == nil {
		return nil
	}
	if err := h.Replicas.WaitApplied(ctx, h.Store.Image().Offset()); err != nil {
		return fmt.Errorf("wait for partitions: %w", err)
	}
	return nil
}

// reason returns the cause of a change, which the metadata stores.
func reason(r *Request, api string) string {
	return fmt.Sprintf("%s from client %q", api, r.ClientID)
}

// changesAtOnce is the number of concurrent changes of one request. They share commits.
const changesAtOnce = 64

// concurrently calls change for 0 to n-1 and waits for all.
func concurrently(n int, change func(i int)) {
	var changes sync.WaitGroup
	slots := make(chan struct{}, changesAtOnce)
	for i := range n {
		slots <- struct{}{}
		changes.Go(func() {
			change(i)
			<-slots
		})
	}
	changes.Wait()
}
